//! Compression of the traffic from a source, whose statistics show whether it is used.

use std::time::Duration;

use bson::{Bson, doc};
use headwater_agent::source::Source;
use headwater_agent::source::driver::Driver;
use headwater_host::Host;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::mongod::ReplicaSet;

/// The bytes that the server has given to a compressor.
async fn compressed(set: &ReplicaSet, name: &str) -> i64 {
    let admin = set.client().database("admin");
    let status = admin.run_command(doc! { "serverStatus": 1 }).await.unwrap();
    let network = status.get_document("network").unwrap();
    let by_name = network.get_document("compression").unwrap().get_document(name).unwrap();
    let bytes = by_name.get_document("compressor").unwrap().get("bytesIn");
    bytes.and_then(Bson::as_i64).unwrap()
}

async fn read(uri: &str) {
    let source = Source::connect(&Driver, uri, Duration::from_secs(20)).await.unwrap();
    source.reader().await.unwrap().0.oldest().await.unwrap();
}

#[tokio::test]
async fn what_the_agent_reads_is_compressed_as_the_connection_string_says() {
    let set = ReplicaSet::start(1, &[]).await;
    for name in ["snappy", "zlib", "zstd"] {
        assert_eq!(compressed(&set, name).await, 0);
        read(&format!("{}&compressors={name}", set.uri())).await;
        assert!(compressed(&set, name).await > 0, "{name}");
    }
}

/// Serves one client as a SOCKS5 proxy without a login, for which every host is this machine.
async fn relay(mut client: TcpStream) -> std::io::Result<()> {
    const IPV4: u8 = 1;
    let mut skipped = [0; 256];

    let [_version, methods] = client.read_u16().await?.to_be_bytes();
    client.read_exact(&mut skipped[..usize::from(methods)]).await?;
    client.write_all(&[5, 0]).await?;

    let [.., address_type] = client.read_u32().await?.to_be_bytes();
    let length = if address_type == IPV4 {
        4
    } else {
        client.read_u8().await?
    };
    client.read_exact(&mut skipped[..usize::from(length)]).await?;
    let port = client.read_u16().await?;
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.write_all(&[5, 0, 0, IPV4, 0, 0, 0, 0, 0, 0]).await?;

    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// A source behind a proxy counts as remote.
#[tokio::test]
async fn a_remote_source_compresses_by_default_with_what_it_offers() {
    let set = ReplicaSet::start(1, &["--networkMessageCompressors=snappy"]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let host = Host::real().unwrap();
    let _proxy = host.clone().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            host.spawn(relay(client)).detach();
        }
    });
    let remote = format!("{}&proxyHost=127.0.0.1&proxyPort={port}", set.uri());

    read(&set.uri()).await;
    read(&format!("{remote}&compressors=disabled")).await;
    assert_eq!(compressed(&set, "snappy").await, 0);

    read(&remote).await;
    assert!(compressed(&set, "snappy").await > 0);
}
