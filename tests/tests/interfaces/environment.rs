//! The effect of environment variables on programs without other options.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use headwater_tests::{Ended, Headwater, Process, until};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use crate::alone::Place;

/// Runs a command, refuses every request that it sends here, and returns the heads of these requests.
async fn heard(listener: &TcpListener, command: Command) -> Result<(Ended, String)> {
    let heard = Mutex::new(String::new());
    let listening = async {
        loop {
            let (mut stream, _) = listener.accept().await?;
            let mut head = Vec::new();
            while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") && stream.read_buf(&mut head).await? > 0 {}
            if let Ok(mut heard) = heard.lock() {
                heard.push_str(&String::from_utf8_lossy(&head));
            }
            let refused = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            stream.write_all(refused).await?;
        }
    };
    let ended = tokio::select! {
        ended = Headwater::end(command) => ended?,
        fault = listening => return fault,
    };
    let heard = heard.lock().map_or_else(|_| String::new(), |heard| heard.clone());
    Ok((ended, heard))
}

/// Credentials and addresses of stores. All requests of the program come to this test, some through a proxy.
pub async fn stores_are_found(place: &Place) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let here = format!("http://{}", listener.local_addr()?);
    let look = |store: &str, variables: &[(&str, &str)]| {
        let to = format!("file:{}", place.folder.join("to").display());
        let mut command = place
            .headwater
            .command(["store", "move", "--store", store, "--to", &to, "--dry-run"]);
        for proxy in ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
            command.env(proxy, &here);
        }
        command.env("HOME", &place.folder).envs(variables.iter().copied());
        command
    };
    let file = place.folder.join("credentials").display().to_string();
    std::fs::write(
        &file,
        "[other]\naws_access_key_id = OFPROFILE\naws_secret_access_key = s\n",
    )?;
    let amazon = [("AWS_ENDPOINT_URL", here.as_str()), ("AWS_REGION", "eu-west-9")];
    let by_variables = [("AWS_ACCESS_KEY_ID", "OFVARIABLE"), ("AWS_SECRET_ACCESS_KEY", "s")];
    let by_profile = [("AWS_SHARED_CREDENTIALS_FILE", file.as_str()), ("AWS_PROFILE", "other")];
    for (credentials, id) in [(by_variables, "OFVARIABLE"), (by_profile, "OFPROFILE")] {
        let (ended, asked) = heard(&listener, look("s3://bucket/prefix", &[amazon, credentials].concat())).await?;
        let is_signed = asked.contains(&format!("Credential={id}/")) && asked.contains("/eu-west-9/s3/");
        ensure!(ended.code != 0 && is_signed, "{ended:?}\n{asked}");
    }

    let azure = [
        ("AZURE_STORAGE_ACCOUNT_NAME", "keeper"),
        ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0"),
    ];
    let store = format!("az://container/prefix?endpoint={here}/keeper");
    let (ended, asked) = heard(&listener, look(&store, &azure)).await?;
    ensure!(
        ended.code != 0 && asked.contains("SharedKey keeper:"),
        "{ended:?}\n{asked}"
    );

    let missing = place.folder.join("missing.json").display().to_string();
    let host = listener.local_addr()?.to_string();
    for variable in ["GOOGLE_APPLICATION_CREDENTIALS", "SERVICE_ACCOUNT"] {
        // A program that ignored the variable would ask the metadata service, so that is this test too.
        let google = [
            (variable, missing.as_str()),
            ("GCE_METADATA_HOST", &host),
            ("GCE_METADATA_IP", &host),
        ];
        let (ended, asked) = heard(&listener, look(&format!("gs://bucket/prefix?endpoint={here}"), &google)).await?;
        ensure!(
            ended.code != 0 && ended.stderr.contains("missing.json"),
            "{variable}: {ended:?}\n{asked}"
        );
    }
    Ok(())
}

/// A host that a variable names as the cloud's metadata service is not asked through the proxy of a store. The credentials
/// are given, so the program asks only the store, and store, proxy and named host are all this test.
pub async fn metadata_hosts_bypass_the_proxy(place: &Place) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let host = listener.local_addr()?.to_string();
    let here = format!("http://{host}");
    let store = format!("s3://bucket/prefix?endpoint={here}&proxy={here}");
    let to = format!("file:{}", place.folder.join("to").display());
    for variable in [
        None,
        Some(("AWS_METADATA_ENDPOINT", &here)),
        Some(("AWS_CONTAINER_CREDENTIALS_FULL_URI", &here)),
        Some(("IDENTITY_ENDPOINT", &here)),
        Some(("MSI_ENDPOINT", &here)),
        Some(("GCE_METADATA_HOST", &host)),
        Some(("GCE_METADATA_ROOT", &host)),
        Some(("GCE_METADATA_IP", &host)),
    ] {
        let mut command = place
            .headwater
            .command(["store", "move", "--store", &store, "--to", &to, "--dry-run"]);
        command.env_clear().env("HOME", &place.folder).envs(variable);
        command.envs([
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
            ("AWS_REGION", "eu-west-9"),
        ]);
        let (ended, asked) = heard(&listener, command).await?;
        // A request to a proxy has a whole URL, and a direct one only a path.
        let wanted = if variable.is_some() { "/bucket" } else { &here };
        let target = asked.split(' ').nth(1).unwrap_or_default();
        ensure!(target.starts_with(wanted), "{variable:?}: {ended:?}\n{asked}");
    }
    Ok(())
}

/// A quickstart stores its data in the user's data directory, and a pointer to itself for the user's other commands.
pub async fn a_quickstart_is_found(place: &Place) -> Result<()> {
    let (data, state) = (place.folder.join("data"), place.folder.join("state"));
    let home = [
        ("XDG_DATA_HOME", &data),
        ("XDG_STATE_HOME", &state),
        ("HOME", &place.folder),
    ];
    let at_home = |arguments: &[&str], variables: &[(&str, &PathBuf)]| {
        let mut command = place.headwater.command(arguments);
        command.env_remove("HEADWATER_SERVICE").env_remove("HEADWATER_KEY_FILE");
        command.env_remove("XDG_DATA_HOME").env_remove("XDG_STATE_HOME");
        command.envs(variables.iter().copied());
        command
    };
    let address = place.headwater.service().replace("http://", "");
    let uri = format!("mongodb://{address}/?serverSelectionTimeoutMS=500");
    let file = place.folder.join("source.uri").display().to_string();
    std::fs::write(&file, &uri)?;
    for ([flag, source], variables, data, state) in [
        (["--uri", &uri], &home[..], data.clone(), state.clone()),
        (
            ["--uri-file", &file],
            &home[2..],
            place.folder.join(".local/share"),
            place.folder.join(".local/state"),
        ),
    ] {
        let mut command = at_home(
            &["quickstart", flag, source, "--name", "mine", "--listen", &address],
            variables,
        );
        let mut quickstart = Process::start("headwater quickstart", command.stderr(std::process::Stdio::null()))?;
        let pointer = state.join("headwater/local.json");
        until("the first output of the quickstart", || async {
            Ok(pointer.is_file().then_some(()))
        })
        .await?;
        // Without this pointer, a command would call the default address, where another service may listen.
        let contents: Value = serde_json::from_str(&std::fs::read_to_string(&pointer)?)?;
        ensure!(contents["url"] == format!("http://{address}"), "{contents}");
        ensure!(
            data.join("headwater/admin.key").is_file(),
            "nothing in {}",
            data.display()
        );
        until("the deployment of the quickstart", || async {
            let listed = Headwater::end(at_home(&["deployment", "list"], variables)).await?;
            Ok((listed.code == 0 && listed.stdout.contains("mine") && listed.stdout.contains(&address)).then_some(()))
        })
        .await?;
        quickstart.stop().await?;
    }
    Ok(())
}

/// A quickstart takes its store and its master key from flags, and other settings from a file.
pub async fn a_quickstart_is_configured(place: &Place) -> Result<()> {
    let headwater = &place.headwater;
    let [store, keys, config] = ["bucket", "master.keys", "quickstart.yaml"].map(|name| place.path(name));
    headwater.json(&["key", "new", "mine", "--to", &keys]).await?;
    let (dir, address) = (headwater.node_folder(), place.address());
    std::fs::write(
        &config,
        format!("node:\n  dir: {}\nnet:\n  listen: {address}\n", dir.display()),
    )?;

    let unused = TcpSocket::new_v4()?;
    unused.bind("127.0.0.1:0".parse()?)?;
    let line = format!(
        "quickstart --uri mongodb://{}/ --store file:{store} --master-key-file {keys} --config {config}",
        unused.local_addr()?
    );
    let mut command = headwater.command(line.split(' '));
    command.env("XDG_STATE_HOME", &place.folder);
    let mut quickstart = Process::start("headwater quickstart", command.stderr(std::process::Stdio::null()))?;

    // This command finds the address and the key only where the file has put them.
    let shown = until("the deployment of the quickstart", || async {
        Ok(headwater.json(&["deployment", "show", "default"]).await.ok())
    })
    .await?;
    ensure!(shown["encryption"]["master_key"] == "mine", "{shown}");
    ensure!(Path::new(&store).join("cluster").is_file(), "nothing in {store}");
    quickstart.stop().await.map(drop)
}

/// A log on a terminal has colours, unless they are turned off, and as many details as requested.
pub async fn a_log_follows_its_variables(place: &Place) -> Result<()> {
    let listen = place.headwater.service().replace("http://", "");
    let dir = place.folder.join("coloured").display().to_string();
    // The daemon starts to log, and ends because its store is impossible.
    let arguments = [
        "daemon",
        "--dir",
        &dir,
        "--listen",
        &listen,
        "--store",
        "file:/proc/none",
    ];
    let on_terminal = |variables: &[(&str, &str)]| {
        let daemon = place.headwater.command(arguments);
        let program = daemon.get_program().to_string_lossy().into_owned();
        let line = [&[program.as_str()], &arguments[..]].concat().join(" ");
        let mut command = Command::new("script");
        command.args(["-qec", &line, "/dev/null"]);
        command.env_remove("NO_COLOR").envs(variables.iter().copied());
        command
    };
    for (variables, is_coloured, is_logged) in [
        (&[][..], true, true),
        (&[("NO_COLOR", "1")], false, true),
        (&[("HEADWATER_LOG", "off")], false, false),
    ] {
        let shown = Headwater::end(on_terminal(variables)).await?.stdout;
        ensure!(shown.contains("\u{1b}[") == is_coloured, "{variables:?}: {shown:?}");
        ensure!(
            shown.contains("Headwater starts") == is_logged,
            "{variables:?}: {shown:?}"
        );
    }
    Ok(())
}

/// A variable and a file have the same effect as the flag.
pub async fn a_cluster_is_named(headwater: &Headwater, target: &str) -> Result<()> {
    let member = format!("rs0={target}");
    let restore = ["restore", "shop", "--at", "latest", "--dry-run"];
    let by_flag = headwater
        .run([&restore[..], &["--to-cluster", &member]].concat())
        .await?;
    let mut command = headwater.command(restore);
    command.env("HEADWATER_TARGET_CLUSTER", &member);
    let by_variable = Headwater::end(command).await?;
    let output = |ended: &Ended| (ended.code, ended.stdout.clone(), ended.stderr.clone());
    ensure!(output(&by_flag) == output(&by_variable), "{by_flag:?}\n{by_variable:?}");
    let file = headwater.folder().join("cluster.uris");
    std::fs::write(&file, format!("{member}\n"))?;
    let by_file = ["--to-cluster-file", &file.display().to_string()];
    let by_file = headwater.run([&restore[..], &by_file].concat()).await?;
    ensure!(output(&by_flag) == output(&by_file), "{by_flag:?}\n{by_file:?}");
    let neither = headwater.run(restore).await?;
    ensure!(output(&neither) != output(&by_flag), "{neither:?}");
    Ok(())
}
