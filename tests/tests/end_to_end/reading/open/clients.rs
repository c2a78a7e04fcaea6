//! The genuine mongosh, pymongo, mongodump and mongoexport. They are downloaded, so these tests are long ones.

use std::collections::BTreeMap;

use headwater_oplog::raw;
use headwater_tests::opened::output_of;
use headwater_tests::verification::{points_in_time, restored_on};
use headwater_tests::{Authority, Workload, WorkloadSpec};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use xtask::tools::{mongosh, program, pymongo};

use super::*;

const SHELL: &str = "
const shop = db.getSiblingDB('shop'), orders = shop.orders;
printjson([
    db.getMongo().getDBNames().includes('shop'), shop.getCollectionNames(), orders.getIndexes(), db.version(),
    orders.find().toArray().length, orders.find({customer: 7}).sort({_id: -1}).limit(2).toArray(),
    orders.countDocuments({customer: 7}), orders.estimatedDocumentCount(), orders.distinct('to.city'),
    orders.aggregate([{$group: {_id: '$customer', n: {$sum: '$_id'}}}, {$sort: {n: -1}}, {$limit: 3}]).toArray(),
    orders.stats().count, shop.stats().objects, orders.find({customer: 7}).explain(true).executionStats.nReturned,
]);";

const PYTHON: &str = "
import sys, pymongo
with pymongo.MongoClient(sys.argv[1]) as client, client.start_session() as session:
    orders = client.shop.orders
    print(client.shop.list_collection_names(), orders.index_information(), orders.count_documents({}))
    print(list(orders.find({'customer': {'$lt': 9}}, batch_size=7, session=session)))
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs mongosh and pymongo"]
async fn genuine_clients_log_in_and_print_what_they_print_for_the_source() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1000).await?;
    shop.db
        .run_command(doc! { "createUser": "ann", "pwd": "x", "roles": [] })
        .await?;
    shop.mark().await?;
    let authority = Authority::new(&env.new_folder("tls")?)?;
    let (certificate, password, ca) = (authority.sign("open")?, env.path().join("password"), authority.file());
    std::fs::write(&password, "secret")?;
    let [password, cert, key, ca] = [&password, &certificate.cert, &certificate.key, &ca].map(|path| path.display());
    let opened = Opened::start(
        &shop.headwater,
        &format!("--password-file {password} --tls-cert {cert} --tls-key {key}"),
    )
    .await?;
    let uri = format!("{}&tlsCAFile={ca}", opened.uri.replace('@', ":secret@"));
    let printed = async |uri: &str| {
        anyhow::Ok([
            output_of(mongosh(env.path())?, &[uri, "--quiet", "--eval", SHELL]).await?,
            output_of(pymongo(PYTHON)?, &[uri]).await?,
            output_of(
                std::process::Command::new(program("mongoexport")?),
                &["--uri", uri, "-d", "shop", "-c", "orders"],
            )
            .await?,
        ])
    };
    for (wanted, found) in printed(&shop.source.uri()).await?.iter().zip(&printed(&uri).await?) {
        assert!(wanted.contains("Ulm"));
        assert_eq!(wanted, found);
    }
    let folder = env.new_folder("dump")?;
    let arguments = [
        "--uri",
        &uri,
        "-d",
        "shop",
        "--dumpDbUsersAndRoles",
        "-o",
        &folder.to_string_lossy(),
    ];
    output_of(std::process::Command::new(program("mongodump")?), &arguments).await?;
    assert!(folder.join("shop/$admin.system.users.bson").metadata()?.len() > 0);
    let insert = "import sys, pymongo; pymongo.MongoClient(sys.argv[1]).shop.orders.insert_one({})";
    for write in [
        output_of(
            mongosh(env.path())?,
            &[&uri, "--quiet", "--eval", "db.orders.insertOne({})"],
        )
        .await,
        output_of(pymongo(insert)?, &[&uri]).await,
    ] {
        ensure!(
            write
                .as_ref()
                .is_err_and(|error| error.to_string().contains("is read-only")),
            "{write:?}"
        );
    }
    Ok(())
}

/// The metadata and the documents in each file of a dump of the users' databases. A restore gives new UUIDs, builds indexes
/// in its own order and inserts in parallel, so only a capped collection keeps its order.
async fn dump(env: &TestEnvironment, uri: &str) -> Result<BTreeMap<String, (Value, Vec<Vec<u8>>)>> {
    let (folder, mut files) = (env.new_folder("dump")?, BTreeMap::new());
    output_of(
        std::process::Command::new(program("mongodump")?),
        &["--uri", uri, "--out", &folder.to_string_lossy()],
    )
    .await?;
    let databases = folder
        .read_dir()?
        .flatten()
        .filter(|entry| entry.path().is_dir() && entry.file_name() != "admin");
    for file in databases.flat_map(|database| database.path().read_dir()).flatten() {
        let path = file?.path();
        let (bytes, mut metadata, mut documents) = (std::fs::read(&path)?, Value::Null, Vec::new());
        if path.extension().is_some_and(|extension| extension == "json") {
            metadata = serde_json::from_slice(&bytes)?;
            metadata["uuid"].take();
            metadata["indexes"]
                .as_array_mut()
                .context("no indexes")?
                .sort_by_key(|index| index["name"].to_string());
        } else {
            let mut unread = &bytes[..];
            while !unread.is_empty() {
                let (document, later) = raw::split_document(unread)?;
                documents.push(document.to_vec());
                unread = later;
            }
            if !std::fs::read_to_string(path.with_extension("metadata.json"))
                .is_ok_and(|text| text.contains("\"capped\":true"))
            {
                documents.sort();
            }
        }
        files.insert(path.strip_prefix(&folder)?.display().to_string(), (metadata, documents));
    }
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn the_dump_of_an_opened_instant_equals_that_of_its_restore() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up(&env).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(27)).await?;
    workload.reach(700).await?;
    ask(&headwater, "snapshot take default --wait").await?;
    workload.reach(1500).await?;
    workload.stop().await?;
    until_stored(&headwater, source.mark("end").await?).await?;
    let mut compared = 0;
    for at in points_in_time(&headwater, &source, &mut SmallRng::seed_from_u64(27), 10, 500).await? {
        let target = restored_on(&env, &headwater, ORACLE, &at.to_string()).await?;
        let opened = Opened::start(&headwater, &format!("--at {at}")).await?;
        let (wanted, found) = (dump(&env, &target.uri()).await?, dump(&env, &opened.uri).await?);
        assert_eq!(Vec::from_iter(wanted.keys()), Vec::from_iter(found.keys()), "{at}");
        for ((name, wanted), found) in wanted.iter().zip(found.values()) {
            assert_eq!(wanted.0, found.0, "{name} at {at}");
            ensure!(wanted.1 == found.1, "the documents of {name} differ at {at}");
            compared += wanted.1.len();
        }
    }
    eprintln!("{compared} documents were compared");
    assert!(compared > 500);
    Ok(())
}
