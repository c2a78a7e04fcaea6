//! The key of a versioned bucket deletes and overwrites every name, and everything comes back. The keys have the policies
//! of the manual.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use headwater_host::Host;
use headwater_model::StoreUri;
use headwater_store::backend::bucket::S3Bucket;
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::json_record;
use headwater_store::objects::StoreError;
use headwater_tests::s3::elements;
use headwater_tests::{Headwater, S3, TestEnvironment, until};
use jiff::{SignedDuration, Timestamp};

use crate::setup::shop::{self, ask, change, encrypting, ends, held, is_restored, opened, protect};

/// The URI of the store with a key that has the policy of this `Sid` in the manual.
pub async fn with_policy(env: &TestEnvironment, service: &S3, sid: &str) -> Result<String> {
    let blocks = include_str!("../../../../docs/guides/protection.md").split("```");
    let policy = blocks
        .filter_map(|block| block.strip_prefix("json"))
        .find(|policy| policy.contains(sid));
    service
        .restricted_uri("prod", policy.context("no policy")?, &env.path().join(sid))
        .await
}

/// A time after all writes so far and before all later ones. The service gives milliseconds.
async fn between() -> Timestamp {
    let now = Timestamp::now();
    tokio::time::sleep(Duration::from_millis(2)).await;
    now
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_returns_and_continues_after_every_name_was_overwritten_and_deleted() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start_versioned())?;
    let (store, reader) = (
        with_policy(&env, &service, "Daemons").await?,
        with_policy(&env, &service, "Rescue").await?,
    );
    let mut first = encrypting(&env).await?.with_store(&store);
    protect(&mut first, &source, &[]).await?;
    ask(&first, "snapshot take default --wait").await?;
    let snapshots = ask(&first, "snapshot list default").await?.as_array().map(Vec::len);
    let history = format!("store history --store {reader}");
    until("the catalog to have the snapshots", || async {
        Ok((ask(&first, &history).await?[0]["snapshots"].as_u64() >= snapshots.map(|n| n as u64)).then_some(()))
    })
    .await?;
    let (at, wanted) = (change(&first, &source).await?, held(&source).await?);
    let before = between().await;
    drop(first);

    let stolen = &opened(&store).await?;
    let names = stolen.list("").await?;
    let rounds = 1000 / names.len() + 1;
    stream::iter(names.iter().enumerate())
        .map(Ok)
        .try_for_each_concurrent(8, |(n, object)| async move {
            stolen.delete(&object.key).await?;
            for _ in 0..rounds {
                stolen.put(&object.key, "pay".into()).await?;
            }
            if n % 2 == 0 {
                stolen.delete(&object.key).await
            } else {
                Ok(())
            }
        })
        .await?;
    stolen.put("catalog/ffffffff-0000000000000000", "pay".into()).await?;
    let (_, versions) = service.request("GET", "?prefix=prod%2Fcluster&versions=", "").await?;
    let oldest = elements(&versions, "VersionId").pop().context("no version")?;
    let destroy = format!("/prod/cluster?versionId={oldest}");
    let (status, answer) = service.delete_with(&env.path().join("Daemons"), &destroy).await?;
    ensure!(status == 403 && answer.contains("AccessDenied"), "{status} {answer}");
    ensure!(service.request("PUT", "/prod/read%20me%01", "pay").await?.0 == 200);

    let rescue = encrypting(&env).await?;
    ensure!(shop::dumped(&env, &rescue, &["--store", &reader]).await?.0.code != 0);
    let catalogs = ask(&rescue, &history).await?;
    let removed: Timestamp = catalogs[1]["removed"].as_str().context("not removed")?.parse()?;
    ensure!(
        catalogs[0]["problem"].is_string() && catalogs[1]["deployments"] == 1 && removed > before,
        "{catalogs}"
    );
    ends(&env.headwater()?, &history, 0, "is encrypted").await?;
    let past = format!("{reader}&asOf={before}");
    is_restored(&env, &rescue, &["--store", &past, "--at", &at], &wanted).await?;
    let recover = format!(
        "cluster recover --store {past} --dir {}",
        rescue.node_folder().display()
    );
    let listed = rescue.run(history.split(' ')).await?.stdout;
    rescue.paste(&listed, "cluster recover", &[("URI", &past)]).await?;
    let read_only = rescue.run(recover.split(' ')).await?;
    ensure!(read_only.code == 1, "{read_only:?}");

    let fresh = format!("file:{}", env.new_folder("copy")?.display());
    let copy = |from: &str| format!("store copy --store {from} --to {fresh}");
    let error = rescue.printed(&copy(&format!("'{reader}'")), 2).await?;
    ensure!(error.contains("has no time"), "{error}");
    rescue.paste(&error, "store history", &[("URI", &reader)]).await?;
    ends(
        &rescue,
        &copy(&format!("{reader}&asOf=2001-01-01T00:00:00Z")),
        4,
        "no cluster",
    )
    .await?;
    ends(
        &rescue,
        &copy(&format!("{reader}&asOf=2999-01-01T00:00:00Z")),
        1,
        "in the future",
    )
    .await?;
    ends(&rescue, &format!("{} --dry-run", copy(&past)), 0, "to be copied").await?;
    let copied = rescue
        .paste(&read_only.stderr, "store copy", &[("URI", &past), ("NEW_URI", &fresh)])
        .await?;
    ends(&rescue, &copy(&past), 5, "not empty").await?;
    // The copy alone is enough.
    drop(service);
    // With --force, the recovery does not wait to see that the former daemon is gone.
    let advice = copied.stdout.replace("--dir DIR", "--dir DIR --force");
    rescue
        .paste(&advice, "cluster recover", &[("URI", &fresh), ("DIR", "node")])
        .await?;
    let mut second = rescue.with_store(&fresh);
    second.start_daemon().await?;
    second.start_agent().await?;
    let later = change(&second, &source).await?;
    is_restored(&env, &second, &["--at", &at], &wanted).await?;
    is_restored(&env, &second, &["--at", &later], &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_past_needs_versioning_and_is_listed_without_the_slices_that_were_merged() -> Result<()> {
    let (service, host) = (S3::start().await?, &Host::real()?);
    let store = service.uri("p");
    let as_of = async |at: Timestamp| {
        let uri = format!("{store}&asOf={at}").parse().map_err(anyhow::Error::msg)?;
        anyhow::Ok(open(&StoreUris::one(uri), Access::Read, host).await?.objects)
    };
    let rejected = as_of(between().await).await.err().context("it was opened")?;
    ensure!(rejected.to_string().contains("no versioning"), "{rejected}");
    let objects = &opened(&store).await?;
    objects.put("unversioned", "older".into()).await?;
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    ensure!(service.request("PUT", "?versioning=", enable).await?.0 == 200);

    let slice = |n: u64| {
        format!(
            "rs/a/b/oplog/{:016x}/{:08x}{n:08x}-{:016x}",
            1,
            1_700_000_000 + n / 3,
            1
        )
    };
    let written = stream::iter(0..720).map(|n| async move { objects.put(&slice(n), "slice".into()).await });
    written.buffered(8).try_collect::<()>().await?;
    let delete = |range| {
        stream::iter(range)
            .map(|n| async move { objects.delete(&slice(n)).await })
            .buffered(8)
    };
    delete(0..700).try_collect::<()>().await?;
    let (wanted, at) = (objects.list("").await?, between().await);
    delete(700..720).try_collect::<()>().await?;
    objects.put("unversioned", "other".into()).await?;

    let past = as_of(at).await?;
    ensure!(wanted.len() == 21 && past.list("").await? == wanted);
    ensure!(past.get_range("unversioned", 1..3).await? == "ld" && past.get(&slice(700)).await? == "slice");
    ensure!(matches!(past.get(&slice(699)).await, Err(StoreError::NotFound(_))));
    ensure!(matches!(
        past.get_range(&slice(700), 3..9).await,
        Err(StoreError::Damaged { .. })
    ));
    ensure!(past.delete("unversioned").await.is_err());
    let Ok(StoreUri::S3(place)) = store.parse() else {
        anyhow::bail!("no bucket")
    };
    let (mut listing, mut keys) = (S3Bucket::connect(&place, host).await?.versions("rs/", at), 0);
    while let Some(page) = listing.next_page().await? {
        keys += page.len();
    }
    ensure!(
        keys < 530,
        "the first page has 500 slices and 20 are needed, but {keys} were listed"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_are_saved_and_what_they_lack_is_found_all_the_same() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start_versioned())?;
    let store = with_policy(&env, &service, "Daemons").await?;
    let mut headwater = env.headwater()?.with_store(&store);
    protect(&mut headwater, &source, &[]).await?;
    let (at, wanted) = (change(&headwater, &source).await?, held(&source).await?);
    change(&headwater, &source).await?;
    ask(&headwater, "snapshot take default --wait").await?;
    shop::until_catalogued(&headwater, &store).await?;
    let objects = &opened(&store).await?;
    let stored = objects.list("rs/").await?;
    let image = stored.iter().find_map(|object| object.key.split_once("/images/"));
    let (set, incarnation) = image.map(|(set, rest)| (set, &rest[..16])).context("no image")?;
    let [images, blocks] = [&format!("images-{incarnation}"), "blocks"].map(|name| format!("{set}/listings/{name}"));
    // The listing is saved once an image is deleted.
    let unused = format!("{set}/images/{incarnation}/{:016x}-1-1", 1);
    objects.put(&unused, "unused".into()).await?;
    ask(&headwater, "groom run default").await?;
    until("the listing to be saved", || async {
        Ok(objects.get(&images).await.ok())
    })
    .await?;
    headwater.daemon()?.kill()?;
    let from_store = ["--store", &store, "--at", &at];
    is_restored(&env, &headwater, &from_store, &wanted).await?;

    // As if a user had undeleted every pack and image since.
    let nothing = json_record::seal("listing", &serde_json::json!({ "before": "f", "objects": [] }))?;
    for key in [&images, &blocks] {
        objects.put(key, nothing.clone()).await?;
    }
    is_restored(&env, &headwater, &from_store, &wanted).await?;
    let dir = env.new_folder("recovered")?;
    let recover = format!(
        "cluster recover --store {store} --dir {} --dry-run --force",
        dir.display()
    );
    let report = ask(&headwater, &recover).await?;
    ensure!(report["losses"] == serde_json::json!([]), "{report}");
    headwater.start_daemon().await?;
    is_restored(&env, &headwater, &["--at", &at], &wanted).await?;
    ask(&headwater, "verify data default").await.map(drop)
}

/// Gives the bucket a default retention, and starts the daemon again so that it sees that at once.
async fn restart_with_rule(headwater: &mut Headwater, service: &S3, rule: Option<(&str, u32)>) -> Result<()> {
    headwater.daemon()?.kill()?;
    service.set_default_retention(rule).await?;
    headwater.start_daemon().await
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_set_and_extended_so_that_even_the_root_key_destroys_no_backup() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start_versioned())?;
    let store = with_policy(&env, &service, "Daemons").await?;
    let extending = |headwater: Headwater| headwater.with_env("HEADWATER_STORE_EXTEND_LOCKS", "on");
    for (option, reason) in [
        (String::new(), "cannot lock objects in file:"),
        (format!(" --store {store}"), "default retention"),
    ] {
        let new = extending(env.headwater()?);
        let daemon = format!(
            "daemon --dir {} --listen 127.0.0.1:{}{option}",
            new.node_folder().display(),
            new.port()
        );
        ends(&new, &daemon, 1, reason).await?;
    }
    let mut headwater = encrypting(&env).await?.with_store(&store);
    protect(&mut headwater, &source, &[]).await?;
    let (at, wanted) = (change(&headwater, &source).await?, held(&source).await?);
    let objects = opened(&store).await?;
    objects.put("garbage", "groomed".into()).await?;
    objects.delete("garbage").await?;
    for text in ["written", "overwritten"] {
        objects.put("twice", text.into()).await?;
    }

    let mut headwater = extending(headwater);
    let alert = "lock_expiring:s3://backups/prod";
    restart_with_rule(&mut headwater, &service, None).await?;
    headwater
        .until(alert, &["status"], |status| {
            status.to_string().contains(alert).then_some(())
        })
        .await?;
    ends(
        &headwater,
        "status --check",
        11,
        "not all backups are known to be locked",
    )
    .await?;
    // No locks yet, shorter ones in another mode, and longer ones.
    for (mode, days) in [("COMPLIANCE", 1), ("GOVERNANCE", 3), ("COMPLIANCE", 2)] {
        let earliest = Timestamp::now() + SignedDuration::from_secs(i64::from(days) * 86_400 - 1);
        restart_with_rule(&mut headwater, &service, Some((mode, days))).await?;
        let extended = headwater.until("the locks to be extended", &["status"], |status| {
            let shown = status["locks"][0]["until"].as_str()?.parse::<Timestamp>().ok();
            shown.filter(|_| status["locks"][0]["days"] == days && !status.to_string().contains(alert))
        });
        let shown = extended.await?;
        ensure!(shown >= earliest, "{shown}");
        for object in objects.list("").await? {
            let (_, lock) = service
                .request("GET", &format!("/prod/{}?retention=", object.key), "")
                .await?;
            let until = elements(&lock, "RetainUntilDate").concat().parse::<Timestamp>();
            ensure!(
                until.is_ok_and(|until| until >= shown) || objects.size(&object.key).await.is_err(),
                "{}: {lock}",
                object.key
            );
        }
    }
    let before = between().await;
    drop(headwater);

    let (_, versions) = service.request("GET", "?versions=", "").await?;
    for (key, id) in elements(&versions, "Key")
        .into_iter()
        .zip(elements(&versions, "VersionId"))
    {
        let (status, answer) = service.request("DELETE", &format!("/{key}?versionId={id}"), "").await?;
        let wrong = if status == 204 { "prod/twice" } else { "prod/garbage" };
        ensure!(key != wrong, "{key}: {status} {answer}");
        service.request("DELETE", &format!("/{key}"), "").await?;
    }
    ensure!(objects.list("").await?.is_empty());
    let past = format!("{}&asOf={before}", with_policy(&env, &service, "Rescue").await?);
    is_restored(
        &env,
        &encrypting(&env).await?,
        &["--store", &past, "--at", &at],
        &wanted,
    )
    .await
}
