//! The drill: a recovery kit and the store bring the data back after the daemon's machine is lost.

use anyhow::{Context, Result, ensure};
use headwater_tests::verification::{compare, restored, until_stored};
use headwater_tests::{Headwater, Process, S3, TestEnvironment, until};

use super::{back_up, is_private, master_keys, private_file};
use crate::setup::case::{says, server};

#[tokio::test(flavor = "multi_thread")]
async fn the_kit_and_the_store_alone_restore_an_encrypted_backup() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let bucket = S3::start().await?;
    let lost = env.headwater()?;
    let machine = lost.folder().to_owned();
    let login = private_file(
        &machine,
        "login",
        "[ops]\naws_access_key_id = id\naws_secret_access_key = secret\n[private]\naws_secret_access_key = theirs\n",
    )?;
    let store = bucket.uri("drill").replace("id:secret@", "") + "&profile=ops&credentialsFile=" + &login;
    let settings = format!(
        "store:\n  uri: {store}\nencryption:\n  masterKeyFile: {}\n",
        master_keys(&machine, "a")?
    );
    let mut lost = lost.with_env("HEADWATER_CONFIG", &private_file(&machine, "daemon.yaml", &settings)?);
    let kit = env.path().join("kit");
    let export = ["key", "export", "--to-dir", &kit.display().to_string()];
    ensure!(
        lost.run(export).await?.code == 4,
        "the kit of an empty store recovers nothing"
    );

    let source = back_up(&env, &mut lost).await?;
    let end = source.mark("end").await?;
    until_stored(&lost, end).await?;
    // A recovery also finds a snapshot that no catalog has yet.
    let has_snapshot =
        |plan: &serde_json::Value| (plan["replica_sets"][0]["snapshots"][0]["by_evidence"] == false).then_some(());
    lost.until("the catalog", &["cluster", "recover", "--dry-run"], has_snapshot)
        .await?;
    master_keys(&machine, "b")?;
    let refused = lost.run(export).await?;
    ensure!(
        refused.code == 1 && refused.stderr.contains("cannot be opened"),
        "{refused:?}"
    );
    master_keys(&machine, "a")?;
    lost.json(&[&export[..], &["--dry-run"]].concat()).await?;
    ensure!(!kit.exists());
    ensure!(lost.json(&export).await?["deployments"][0] == "default");
    ensure!(is_private(&kit)? && is_private(&kit.join("master.keys"))?);
    let login = std::fs::read_to_string(kit.join("uri.credentialsFile"))?;
    ensure!(!login.contains("theirs"), "{login}");
    let settings = std::fs::read_to_string(kit.join("recovery.yaml"))?;
    ensure!(settings.contains("byDefault: \"on\""), "{settings}");
    ensure!(lost.run(export).await?.code == 5, "a kit is never overwritten");
    std::fs::copy(lost.log("daemon"), env.path().join("lost.log"))?;
    drop(lost);
    std::fs::remove_dir_all(machine)?;

    let safe = env.path().join("safe");
    std::fs::rename(kit, &safe)?;
    let new = env.headwater()?;
    // The working directory has other keys under the same name.
    let elsewhere = env.new_folder("elsewhere")?;
    std::fs::rename(master_keys(&elsewhere, "b")?, elsewhere.join("master.keys"))?;
    let settings = safe.join("recovery.yaml").display().to_string();
    let with_kit = |line: &str| {
        let mut command = new.command(line.split(' '));
        command.args(["--config", &settings, "--listen", &format!("127.0.0.1:{}", new.port())]);
        command.arg("--dir").arg(new.node_folder()).current_dir(&elsewhere);
        command
    };
    says(&Headwater::end(with_kit("cluster recover --dry-run")).await?, 0, &[])?;

    let spare = env.mongod(server(source.release()).mongod).await?;
    let readme = std::fs::read_to_string(safe.join("README.txt"))?;
    let readme = readme
        .replace("recovery.yaml", &settings)
        .replace("mongodb://HOST", &format!("{} --yes", spare.uri()));
    let mut lines = readme.lines().filter_map(|line| line.strip_prefix("  headwater "));
    for expected in ["Restored", "default"] {
        let mut command = new.command(lines.next().context("too few commands")?.split(' '));
        command.current_dir(&elsewhere);
        says(&Headwater::end(command).await?, 0, &[expected])?;
    }
    compare(source.client(), spare.client(), "the first command of the README").await?;

    // The kits of release 0.5.0 say so.
    std::fs::write(
        &settings,
        std::fs::read_to_string(&settings)?.replace("byDefault: \"on\"", "byDefault: \"off\""),
    )?;
    says(
        &Headwater::end(with_kit("cluster recover --yes --force")).await?,
        0,
        &[],
    )?;
    let _daemon = Process::start("the new daemon", &mut with_kit("daemon"))?;
    until("the new daemon", || async {
        Ok((new.run(["timeline"]).await?.code == 0).then_some(()))
    })
    .await?;
    let target = restored(&env, &new, &end.to_string()).await?;
    compare(source.client(), target.client(), "the drill").await?;

    let _agent = Process::start("the new agent", &mut new.pasted(&readme, "agent", &[])?)?;
    until("the README's command to continue the backup", || async {
        Ok(new
            .paste(&readme, "deployment add", &[("URI", &source.uri())])
            .await
            .ok())
    })
    .await?;
    until_stored(&new, source.mark("continued").await?).await?;

    let again = new.json(&["deployment", "add", "shop", "--uri", &source.uri()]).await?;
    ensure!(again["encryption"].is_object(), "{again}");
    Ok(())
}
