//! Checks that remote stores keep the promises of `Objects` with real services, also when these fail.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use headwater_host::real::SystemClock;
use headwater_host::{Host, WallClock};
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::objects::{Objects, Put, StoreError};
use headwater_testkit::conformance;
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Authority, Azure, Hook, ReplicaSetSpec, S3, TestEnvironment, azure, s3, until};

type Opening = BoxFuture<'static, Result<Arc<dyn Objects>, StoreError>>;

fn opener(blocks: &str, oplog: Option<&str>) -> Result<impl Fn() -> Opening + use<>> {
    let host = Host::real()?;
    let read = |uri: &str| uri.parse().map_err(|fault: String| anyhow::anyhow!(fault));
    let places = StoreUris {
        blocks: read(blocks)?,
        oplog: oplog.map(read).transpose()?,
        sync: None,
    };
    Ok(move || {
        let (places, host) = (places.clone(), host.clone());
        async move { Ok(open(&places, Access::Write, &host).await?.objects) }.boxed()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_conforms() -> Result<()> {
    let service = S3::start().await?;
    conformance::check(&opener(&service.uri("some/prefix"), None)?).await?;
    // A store needs no prefix.
    let store = opener(&service.uri(""), None)?().await?;
    store.put_new("a/b", Bytes::from_static(b"x")).await?;
    ensure!(store.list("").await?.iter().any(|object| object.key == "a/b"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs SeaweedFS"]
async fn seaweedfs_conforms() -> Result<()> {
    let service = s3::SeaweedFs::start().await?;
    // SeaweedFS lets the writers of one name queue at a lock, and with 32 of them one waits for more than a minute. In the
    // product each daemon is one writer.
    Ok(conformance::check_with_writers(&opener(&s3::uri(service.port, "some/prefix"), None)?, 8).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_the_address_of_a_bucket_is_named() -> Result<()> {
    let (folder, server) = (tempfile::tempdir()?, Hook::start().await?);
    server.speak_tls(&Authority::new(folder.path())?.sign("bucket")?)?;
    let secured = server.url("https").split('/').take(3).collect::<Vec<_>>().join("/");
    for (endpoint, named) in [
        ("http://127.0.0.1:1&pathStyle=false", "pathStyle"),
        (&secured, "caFile"),
    ] {
        let uri = format!("s3://id:secret@backups/p?region=us-east-1&endpoint={endpoint}");
        let error = opener(&uri, None)?().await.err().context("it opened")?.to_string();
        ensure!(error.contains(named) && !error.contains("retries"), "{error}");
    }
    Ok(())
}

/// There is no emulator of Google's service for this interface, but it equals Amazon's except for the header of the
/// condition.
#[tokio::test(flavor = "multi_thread")]
async fn google_conforms_on_a_double_that_knows_its_condition() -> Result<()> {
    let service = S3::start().await?;
    let front = HttpFront::before(service.port(), |_| Mishap::None).await?;
    let folder = tempfile::tempdir()?;
    let key = folder.path().join("key.json");
    let account = r#"{"private_key":"", "private_key_id":"", "client_email":"", "disable_oauth":true}"#;
    std::fs::write(&key, account)?;
    let uri = |port: u16| {
        let (bucket, key) = (s3::BUCKET, key.display());
        format!("gs://{bucket}/some/prefix?credentialsFile={key}&endpoint=http://127.0.0.1:{port}")
    };
    conformance::check(&opener(&uri(front.port()), None)?).await?;
    let objects = opener(&service.uri("some/prefix"), None)?().await?;
    objects.put_new("a/b", Bytes::from_static(b"x")).await?;
    let found = opener(&uri(front.port()), None)?().await?.get("a/b").await?;
    ensure!(found == Bytes::from_static(b"x"), "it is another place");
    let careless = HttpFront::before(service.port(), |_| Mishap::Unconditional).await?;
    let refused = opener(&uri(careless.port()), None)?().await.map(drop);
    ensure!(
        refused
            .as_ref()
            .is_err_and(|e| e.to_string().contains("ignores conditional writes")),
        "{refused:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs Azurite"]
async fn azure_conforms_also_when_the_service_has_mishaps() -> Result<()> {
    let service = Azure::start().await?;
    let folder = tempfile::tempdir()?;
    let key = folder.path().join("key");
    std::fs::write(&key, format!("{}\n", xtask::azure_double::KEY))?;
    conformance::check(&opener(&azure::uri(service.port(), "some/prefix", &key), None)?).await?;
    let shaken = HttpFront::before(service.port(), mishaps).await?;
    conformance::check(&opener(&azure::uri(shaken.port(), "p", &key), None)?).await?;
    ensure!(shaken.mishaps() > 50, "only {} mishaps", shaken.mishaps());
    let missing = azure::uri(service.port(), "p", &key).replace("az://backups", "az://nowhere");
    let error = opener(&missing, None)?().await.err().context("it opened")?;
    ensure!(!error.to_string().contains(xtask::azure_double::KEY), "{error}");
    Ok(())
}

/// Draws faults, but never loses the answer to a conditional write. Otherwise no writer would learn that it succeeded.
fn mishaps(request: &Request) -> Mishap {
    match (request.number % 13, request.method.as_str()) {
        (1, _) => Mishap::Throttled,
        (3, _) => Mishap::FailedBefore,
        (4, "GET" | "HEAD") => Mishap::Truncated,
        (5, "GET" | "DELETE") => Mishap::Unanswered,
        (6, "GET") => Mishap::Slow,
        _ => Mishap::None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_conforms_when_the_service_has_mishaps() -> Result<()> {
    let service = S3::start().await?;
    let front = HttpFront::before(service.port(), mishaps).await?;
    conformance::check(&opener(&s3::uri(front.port(), "p"), None)?).await?;
    ensure!(front.mishaps() > 50, "only {} mishaps", front.mishaps());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_connection_is_reset_is_repeated() -> Result<()> {
    let service = S3::start().await?;
    let mut is_reset = false;
    let every_other = move |request: &Request| {
        let is_concerned = request.target.contains("reset");
        is_reset ^= is_concerned;
        if is_concerned && is_reset {
            Mishap::Reset
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(service.port(), every_other).await?;
    let store = opener(&s3::uri(front.port(), "p"), None)?().await?;
    ensure!(store.put_new("reset", Bytes::from_static(b"x")).await? == Put::Created);
    store.put("reset", Bytes::from_static(b"y")).await?;
    ensure!(store.get("reset").await? == Bytes::from_static(b"y"));
    store.delete("reset").await?;
    ensure!(matches!(store.get("reset").await, Err(StoreError::NotFound(_))));
    ensure!(front.mishaps() >= 5, "only {} resets", front.mishaps());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats what every test on MinIO does once"]
async fn a_healthy_minio_opens_every_time() -> Result<()> {
    let service = S3::start().await?;
    for number in 0..200 {
        opener(&service.uri("p"), None)?()
            .await
            .with_context(|| format!("open {number}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a timeout"]
async fn a_write_without_an_answer_is_found_by_its_own_repetition() -> Result<()> {
    let service = S3::start().await?;
    let lost = |request: &Request| match request.method == "PUT" && request.target.contains("lost") {
        true if request.number.is_multiple_of(2) => Mishap::Unanswered,
        true => Mishap::FailedAfter,
        false => Mishap::None,
    };
    let front = HttpFront::before(service.port(), lost).await?;
    let direct = opener(&service.uri("p"), None)?().await?;
    let shaken = opener(&s3::uri(front.port(), "p"), None)?().await?;
    // All at the same time, since each is retried for half a minute.
    let writes = (0..6).map(|n| {
        let (direct, shaken) = (direct.clone(), shaken.clone());
        async move {
            let (key, bytes) = (format!("lost/{n}"), Bytes::from(vec![n; 1000]));
            // The first call cannot know whether it succeeded, so another one must find out.
            let first = shaken.put_new(&key, bytes.clone()).await;
            ensure!(
                !matches!(first, Ok(Put::Created)),
                "the lost answer cannot have arrived"
            );
            ensure!(direct.get(&key).await? == bytes, "it is not there");
            ensure!(direct.put_new(&key, Bytes::from_static(b"x")).await? == Put::Exists);
            ensure!(direct.get(&key).await? == bytes, "it was replaced");
            anyhow::Ok(())
        }
    });
    futures::future::try_join_all(writes).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_is_not_there_and_a_service_that_ignores_conditions_are_refused_at_the_start() -> Result<()> {
    let service = S3::start().await?;
    let missing = service.uri("p").replace("@backups", "@nowhere");
    let error = opener(&missing, None)?().await.err().context("it opened")?;
    ensure!(error.to_string().contains("bucket does not exist"), "{error}");
    ensure!(!error.to_string().contains("secret"), "{error}");
    let careless = HttpFront::before(service.port(), |_| Mishap::Unconditional).await?;
    let uri = s3::uri(careless.port(), "p");
    let error = opener(&uri, None)?().await.err().context("it opened")?;
    ensure!(error.to_string().contains("ignores conditional writes"), "{error}");
    opener(&format!("{uri}&conditions=warn"), None)?().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mongodb_conforms() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let set = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    conformance::check(&opener(&set.store_uri("backups"), None)?).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_stores_behind_one_conform() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let set = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let folder = env.new_folder("store")?;
    let blocks = format!("file:{}", folder.display());
    let open = opener(&blocks, Some(&set.store_uri("oplog")))?;
    conformance::check(&open).await?;
    let store = open().await?;
    for key in ["rs/d/s/oplog/1/a", "rs/d/s/blocks/a", "rs/d/s/sync/1/a"] {
        store.put_new(key, Bytes::from_static(b"x")).await?;
    }
    ensure!(store.list("rs/").await?.len() == 3);
    ensure!(store.list("rs/d/s/oplog/").await?.len() == 1);
    ensure!(!folder.join("rs/d/s/oplog").exists() && folder.join("rs/d/s/sync/1/a").is_file());
    Ok(())
}

/// The primary of the backing replica set steps down again and again during writes. Afterwards everything that was
/// acknowledged must be there, complete and only once.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "writers run beside one another")]
#[ignore = "takes a minute; the gate tests this store without elections"]
async fn a_mongodb_store_works_through_elections_of_its_set() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let set = env.replica_set(ReplicaSetSpec::three().not_replayable()).await?;
    let open = opener(&set.store_uri("backups"), None)?;
    let writers = (0..4_u8).map(|writer| {
        let opened = open();
        tokio::spawn(async move {
            let store = opened.await?;
            let mut acknowledged = Vec::new();
            for n in 0..40_u32 {
                let len = if n % 3 == 0 { 700_000 } else { 900 } + n as usize;
                let (key, bytes) = (format!("w/{writer}/{n:04}"), Bytes::from(vec![writer + 1; len]));
                // A write may fail during an election, and must succeed when it is repeated.
                let mut tries = 0;
                while let Err(error) = store.put_new(&key, bytes.clone()).await {
                    tries += 1;
                    ensure!(tries < 10, "{error}");
                }
                ensure!(store.get(&key).await? == bytes, "{key} is not as it was written");
                acknowledged.push((key, bytes));
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok(acknowledged)
        })
    });
    let writers: Vec<_> = writers.collect();
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        set.step_down().await?;
    }
    let store = open().await?;
    let mut due = Vec::new();
    for writer in writers {
        for (key, bytes) in writer.await?? {
            ensure!(store.get(&key).await? == bytes, "{key} is lost or damaged");
            due.push((key, bytes.len() as u64));
        }
    }
    let listed = store.list("w/").await?;
    ensure!(listed.into_iter().map(|meta| (meta.key, meta.size)).collect::<Vec<_>>() == due);
    Ok(())
}

/// The driver retries none of the commands that prepare a store.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats an election for every command"]
async fn a_mongodb_store_opens_whichever_command_an_election_interrupts() -> Result<()> {
    const INTERRUPTED_BY_ELECTION: i32 = 11602;
    let env = TestEnvironment::new().await?;
    let set = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let admin = set.client().database("admin");
    let faults = [
        doc! { "writeConcernError": { "code": INTERRUPTED_BY_ELECTION, "errmsg": "operation was interrupted" } },
        doc! { "errorCode": INTERRUPTED_BY_ELECTION },
        doc! { "closeConnection": true },
    ];
    for command in ["createIndexes", "create"] {
        for (number, fault) in faults.iter().enumerate() {
            let mut data = doc! { "failCommands": [command], "appName": "headwater store" };
            data.extend(fault.clone());
            let on = doc! { "configureFailPoint": "failCommand", "mode": { "times": 2 }, "data": data };
            let hits_before = admin.run_command(on).await?.get_i32("count")?;
            let opened = opener(&set.store_uri(&format!("{command}{number}")), None)?().await;
            let store = opened.with_context(|| format!("{command} with {fault}"))?;
            let off = doc! { "configureFailPoint": "failCommand", "mode": "off" };
            ensure!(admin.run_command(off).await?.get_i32("count")? == hits_before + 2);
            // These need the collections and the index.
            ensure!(store.put_new("k", Bytes::from(vec![7; 700_000])).await? == Put::Created);
            ensure!(store.list("").await?.len() == 1);
        }
    }
    Ok(())
}

/// A clock that is two hours fast. To its daemon, every write in progress looks abandoned.
struct Ahead;

impl WallClock for Ahead {
    fn running_time(&self) -> std::time::Duration {
        SystemClock.running_time()
    }

    fn now_ms(&self) -> i64 {
        SystemClock.now_ms() + 7_200_000
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_beside_a_commit_leaves_the_bytes_of_the_object_alone() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let set = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let uri = set.store_uri("backups");
    let store = opener(&uri, None)?().await?;
    let admin = set.client().database("admin");
    let hold_commits =
        |mode: &str| admin.run_command(doc! { "configureFailPoint": "hangBeforeCommitingTxn", "mode": mode });
    let until_running = async |what: &str, operation: Document| {
        let pipeline = [doc! { "$currentOp": {} }, doc! { "$match": operation }];
        until(what, async || {
            Ok(admin.aggregate(pipeline.clone()).await?.try_next().await?)
        })
        .await
    };
    hold_commits("alwaysOn").await?;
    let bytes = Bytes::from(vec![7; 700_000]);
    let sweep = async {
        until_running("the commit", doc! { "command.commitTransaction": 1 }).await?;
        let pending = set.client().database("backups").collection::<Document>("pending");
        ensure!(
            pending.count_documents(doc! {}).await? == 1,
            "the write is not under way"
        );
        // The sweep comes to this leftover after the write, so its removal shows that the sweep is over.
        let last = bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes: vec![255; 16],
        };
        pending.insert_one(doc! { "_id": last, "dropped": true }).await?;
        let places = StoreUris {
            blocks: uri.parse().map_err(|fault: String| anyhow::anyhow!(fault))?,
            oplog: None,
            sync: None,
        };
        let host = Host {
            clock: Arc::new(Ahead),
            ..Host::real()?
        };
        let opened = open(&places, Access::Write, &host).await?;
        let blocked = doc! { "ns": "backups.pending", "writeConflicts": { "$gt": 0 } };
        until_running("the sweep to wait for the commit", blocked).await?;
        hold_commits("off").await?;
        until("the end of the sweep", async || {
            Ok((pending.count_documents(doc! {}).await? == 0).then_some(()))
        })
        .await?;
        drop(opened);
        Ok(())
    };
    let put = async { anyhow::Ok(store.put_new("k", bytes.clone()).await?) };
    let (put, ()) = futures::try_join!(put, sweep)?;
    ensure!(put == Put::Created);
    ensure!(store.get("k").await? == bytes);
    Ok(())
}

/// Services with the interface of S3 may lack a request, or need more than others.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats the tests of S3 for other services"]
async fn services_with_habits_of_their_own_are_used_all_the_same() -> Result<()> {
    let service = S3::start().await?;
    let used = async |options: &str, habit: fn(&Request) -> Mishap| -> Result<()> {
        let front = HttpFront::before(service.port(), habit).await?;
        let uri = format!("{}{options}", s3::uri(front.port(), &format!("habit-{}", front.port())));
        let store = opener(&uri, None)?().await?;
        ensure!(store.put_new("a/b", Bytes::from_static(b"x")).await? == Put::Created);
        ensure!(store.put_new("a/b", Bytes::from_static(b"y")).await? == Put::Exists);
        ensure!(store.get("a/b").await? == Bytes::from_static(b"x"));
        Ok(())
    };
    let no_bulk_delete = |request: &Request| {
        if request.method == "POST" && request.target.contains("delete") {
            Mishap::Answered(501, "NotImplemented")
        } else {
            Mishap::None
        }
    };
    used("", no_bulk_delete).await.context("no bulk deletes")?;
    let retention = |request: &Request| {
        if request.method == "DELETE" {
            Mishap::Answered(403, "AccessDenied")
        } else {
            Mishap::None
        }
    };
    used("", retention).await.context("a rule that forbids deletes")?;
    let object_lock = |request: &Request| {
        if request.method == "PUT" && !request.head.contains("x-amz-checksum-") {
            Mishap::Answered(400, "InvalidRequest")
        } else {
            Mishap::None
        }
    };
    used("&checksum=crc64nvme", object_lock).await.context("object lock")?;
    let no_conditions = |request: &Request| {
        if request.head.contains("if-none-match") {
            Mishap::Answered(501, "NotImplemented")
        } else {
            Mishap::None
        }
    };
    used("&conditions=warn", no_conditions)
        .await
        .context("no conditional writes")?;
    let refused = used("", no_conditions).await.map_err(|e| format!("{e:#}"));
    ensure!(
        refused.as_ref().is_err_and(|why| why.contains("conditions=warn")),
        "{refused:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_is_too_busy_for_some_seconds_is_waited_for_and_its_reasons_are_shown() -> Result<()> {
    let service = S3::start().await?;
    let busy = Arc::new(parking_lot::Mutex::new(None::<tokio::time::Instant>));
    let seen = busy.clone();
    let front = HttpFront::before(service.port(), move |request| {
        let until = *seen.lock();
        match until {
            Some(until) if tokio::time::Instant::now() < until => Mishap::Throttled,
            _ if request.target.contains("archived") => Mishap::Answered(403, "InvalidObjectState"),
            _ if request.target.contains("expired") => Mishap::Answered(403, "ExpiredToken"),
            _ => Mishap::None,
        }
    })
    .await?;
    let store = opener(&s3::uri(front.port(), "busy"), None)?().await?;
    let until = tokio::time::Instant::now() + Duration::from_secs(10);
    *busy.lock() = Some(until);
    store.put_new("a/b", Bytes::from_static(b"x")).await?;
    for (key, reason) in [("archived", "archive class"), ("expired", "ExpiredToken")] {
        let refused = store.get(key).await.map_err(|e| e.to_string());
        ensure!(refused.as_ref().is_err_and(|why| why.contains(reason)), "{refused:?}");
    }
    Ok(())
}
