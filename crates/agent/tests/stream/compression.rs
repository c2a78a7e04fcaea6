//! The option `compressors` of a connection string; the source's statistics show whether compression is used.

use std::time::Duration;

use bson::{Bson, doc};
use headwater_agent::source::Source;
use headwater_agent::source::driver::Driver;

use crate::mongod::ReplicaSet;

#[tokio::test]
async fn what_the_agent_reads_is_compressed_as_the_connection_string_says() {
    let set = ReplicaSet::start(1, &[]).await;
    let plain = set.client().database("admin");
    let compressed = async |name: &str| {
        let status = plain.run_command(doc! { "serverStatus": 1 }).await.unwrap();
        let network = status.get_document("network").unwrap();
        let by_name = network.get_document("compression").unwrap().get_document(name).unwrap();
        let bytes = by_name.get_document("compressor").unwrap().get("bytesIn").cloned();
        bytes.as_ref().and_then(Bson::as_i64).unwrap()
    };
    for name in ["snappy", "zlib", "zstd"] {
        assert_eq!(compressed(name).await, 0);
        let uri = format!("{}&compressors={name}", set.uri());
        let source = Source::connect(&Driver, &uri, Duration::from_secs(20)).await.unwrap();
        source.reader().await.unwrap().0.oldest().await.unwrap();
        assert!(compressed(name).await > 0, "{name}");
    }
}
