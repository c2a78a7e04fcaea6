//! Running processes follow their files of authorities and keys, and variables may end with a line feed.

use std::fs;

use anyhow::{Result, ensure};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Authority, Hook, ReplicaSetSpec, S3, TestEnvironment, ThreeDaemons, s3, until};

#[tokio::test(flavor = "multi_thread")]
async fn agents_daemons_and_channels_follow_a_new_authority() -> Result<()> {
    let env = TestEnvironment::new().await?;
    // For a few seconds, one process has the new files and another the old ones.
    env.expect_error("failed to verify TLS certificate");
    let former = Authority::new(&env.new_folder("former")?)?;
    let next = Authority::new(&env.new_folder("next")?)?;
    let (certificate, renewed) = (former.sign("node")?, next.sign("node")?);
    let hook = Hook::start().await?;
    hook.speak_tls(&renewed)?;
    let headwater = env.headwater()?.with_tls(&former.file(), &certificate);
    let headwater = headwater.with_env("HEADWATER_ALERTS_WEBHOOK", &hook.url("https"));
    let (source, mut pair) = tokio::try_join!(
        env.replica_set(ReplicaSetSpec::single().not_replayable()),
        ThreeDaemons::start(headwater, 2)
    )?;
    let add = ["deployment", "add", "default", "--uri", &source.uri()];
    pair.start_agent(0)?;
    pair.commands().json(&add).await?;
    until_complete(pair.commands()).await?;

    // As in a renewed Secret, all three files change at once.
    fs::copy(next.file(), former.file())?;
    fs::copy(&renewed.key, &certificate.key)?;
    fs::copy(&renewed.cert, &certificate.cert)?;
    // Each restart ends the old connections. Two daemons have a majority only if they trust each other.
    for daemon in [0, 1] {
        pair.daemon(daemon)?.kill()?;
        pair.start_daemon(daemon).await?;
        pair.until_whole().await?;
        if daemon == 0 {
            let sent = pair.commands_to(1, pair.commands().binary())?;
            until("a notification", || async {
                Ok(sent.json(&["alerts", "test"]).await.ok())
            })
            .await?;
        }
    }
    until_stored(pair.commands(), source.mark("with the new authority").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_variables_of_a_bucket_may_have_line_ends() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start().await?;
    let with_key = |id: &str| {
        anyhow::Ok(
            env.headwater()?
                .with_env("AWS_ACCESS_KEY_ID", id)
                .with_env("AWS_SECRET_ACCESS_KEY", &format!("{}\r\n", s3::SECRET))
                .with_env("AWS_SESSION_TOKEN", "\n")
                .with_env("AWS_REGION", "us-east-1\n")
                .with_env("AWS_ENDPOINT_URL", &format!("http://127.0.0.1:{}\n", bucket.port()))
                // No request may leave this machine, even if the key is overlooked.
                .with_env("AWS_METADATA_ENDPOINT", &format!("http://127.0.0.1:{}", bucket.port())),
        )
    };
    let store = format!("s3://{}/prod?endpoint=http://127.0.0.1:{}", s3::BUCKET, bucket.port());
    let list = ["snapshot", "list", "--store", &store];
    let ended = with_key(&format!("{}\n", s3::KEY_ID))?.run(list).await?;
    ensure!(ended.stderr.contains("contains no backup"), "{ended:?}");
    let ended = with_key("one\ntwo\n")?.run(list).await?;
    ensure!(
        ended.stderr.contains("AWS_ACCESS_KEY_ID has several lines"),
        "{ended:?}"
    );
    Ok(())
}
