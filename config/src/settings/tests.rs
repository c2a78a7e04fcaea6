//! Settings are read from their sources in order, and mistakes in them are named.

use super::*;

fn none(_: &str) -> Option<String> {
    None
}

fn sources<'a>(env: &'a dyn Fn(&str) -> Option<String>, file: Option<(&'a str, &'a str)>) -> Sources<'a> {
    let flags = vec![];
    Sources {
        flags,
        env,
        exists: &|_| false,
        file,
    }
}

fn from_file(text: &str) -> Result<Settings, SettingsError> {
    Settings::resolve(&sources(&none, Some(("headwater.yaml", text))))
}

#[test]
fn the_example_file_shows_every_key_at_its_default() {
    let defaults = Settings::resolve(&sources(&none, None)).unwrap();
    let example = from_file(EXAMPLE).unwrap();
    assert_eq!(Settings { file: None, ..example }, defaults);
    let shown = file::parse("example", EXAMPLE).unwrap();
    for key in keys::KEYS {
        assert!(
            shown.contains_key(key.path),
            "{} is missing from the example file",
            key.path
        );
        assert!(
            EXAMPLE.contains(key.meaning),
            "{} is not explained in the example file",
            key.path
        );
    }
}

#[test]
fn a_flag_beats_the_environment_which_beats_the_file_which_beats_the_default() {
    let env = |name: &str| (name == "HEADWATER_NET_LISTEN").then(|| "127.0.0.1:2".to_owned());
    let file = Some(("f", "net:\n  listen: 127.0.0.1:3\n"));
    let port = |sources: Sources<'_>| Settings::resolve(&sources).unwrap().listen.port();
    let flag = vec![(keys::NET_LISTEN, "--listen", "127.0.0.1:1".to_owned())];
    assert_eq!(
        port(Sources {
            flags: flag,
            env: &env,
            exists: &|_| false,
            file
        }),
        1
    );
    assert_eq!(port(sources(&env, file)), 2);
    assert_eq!(port(sources(&none, file)), 3);
    assert_eq!(port(sources(&none, None)), 7480);
}

#[test]
fn the_store_is_in_the_nodes_folder_by_default() {
    assert_eq!(
        from_file("node:\n  dir: /a\n").unwrap().store,
        StoreUri::File("/a/store".into())
    );
    let apart = from_file("node:\n  dir: /a\nstore:\n  uri: file:///b\n").unwrap();
    assert_eq!(apart.store.to_string(), "file:/b");
}

#[test]
fn the_stores_may_be_apart() {
    let settings = from_file("store:\n  uri: s3://b/p\n  oplogUri: mongodb://h/oplog\n").unwrap();
    assert_eq!(settings.store.to_string(), "s3://b/p");
    assert_eq!(
        settings.oplog_store.map(|uri| uri.to_string()),
        Some("mongodb://h/oplog".to_owned())
    );
    assert_eq!(settings.sync_store, None);
}

#[test]
fn values_that_do_not_fit_are_refused_with_place_and_cure() {
    for (text, message) in [
        (
            "net:\n  listen: x\n",
            "headwater.yaml:2: net.listen (address and port to listen on): \"x\" is not an address",
        ),
        ("store:\n  uri: ftp://b\n", "write file:/path/to/directory, mongodb://"),
        ("snapshots:\n  interval: 1s\n", "1s is outside 1m to 52w"),
        ("cluster:\n  join: backup1\n", "\"backup1\" is not HOST:PORT"),
        (
            "alerts:\n  webhook: ftp://x\n",
            "it must begin with http:// or https://",
        ),
        (
            "alerts:\n  webhook: https://\n",
            "it must begin with http:// or https://",
        ),
        ("net:\n  tls:\n    certFile: a\n", "headwater.yaml:3: net.tls.certFile"),
        ("net:\n  tls:\n    certFile: a\n", "keyFile is missing"),
        ("net:\n  tls:\n    keyFile: a\n", "certFile is missing"),
        ("net:\n  tls:\n    caFile: a\n", "it needs a certFile"),
        ("checks:\n  proofInterval: 99w\n", "99w is outside 0s to 52w"),
        ("head:\n  blockCache: 1KiB\n", "1KiB is outside 1024 to"),
        ("head:\n  memtableBudget: many\n", "\"many\" is not a byte count"),
    ] {
        let error = from_file(text).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn values_are_read_as_people_write_them() {
    let text = "net:\n  listen: \" 0.0.0.0:1 \"\ncluster:\n  join: a:1 b:2, HTTP://c:3/\nencryption:\n  deployments: Yes\n\
                    head:\n  blockCache: 16MIB\nsnapshots:\n  interval: 2 H\n";
    let settings = from_file(text).unwrap();
    assert_eq!(settings.listen.to_string(), "0.0.0.0:1");
    assert_eq!(settings.join, ["a:1", "b:2", "c:3"]);
    assert!(settings.encrypt);
    assert_eq!(settings.block_cache_bytes, 16 << 20);
    assert_eq!(settings.snapshot_interval_seconds, 7200);
    for list in ["\n    - a:1\n    - b:2", "\n  - \"a:1\"\n  - b:2", " [a:1, 'b:2']"] {
        let settings = from_file(&format!("cluster:\n  join:{list}\n")).unwrap();
        assert_eq!(settings.join, ["a:1", "b:2"], "{list}");
    }
}

#[test]
fn the_cores_are_a_whole_number_or_all() {
    let cores = |written: &str| {
        let text = format!("node:\n  cores: {written}\n");
        max_cores(&sources(&none, Some(("f", text.as_str()))))
    };
    assert_eq!(["4", "' 4 '"].map(cores), [Ok(Some(4)), Ok(Some(4))]);
    assert_eq!(["0", "''"].map(cores), [Ok(None), Ok(None)]);

    for wrong in ["1.5", "-1", "500m"] {
        let error = cores(wrong).unwrap_err().to_string();
        assert!(
            error.starts_with("f:2: node.cores") && error.contains("such as 4"),
            "{error}"
        );
    }
}

#[test]
fn an_agent_reads_its_own_setting_whatever_the_others_are() {
    let rate = |written: &str| {
        let text = format!("agent:\n  readRate: {written}\nhead:\n  blockCache: 1KiB\n");
        agent_read_rate(&sources(&none, Some(("f", text.as_str()))))
    };
    assert_eq!(rate("50MB"), Ok(Some(50_000_000)));
    assert_eq!(rate("8 MiB"), Ok(Some(8 << 20)));
    assert_eq!(rate("0"), Ok(None));
    let error = rate("1KiB").unwrap_err().to_string();
    assert!(error.starts_with("f:2: agent.readRate"), "{error}");
}

#[test]
fn a_variable_counts_without_its_quotes_and_not_at_all_when_it_is_empty() {
    let listen = |written: &'static str| {
        let env = move |name: &str| (name == "HEADWATER_NET_LISTEN").then(|| written.to_owned());
        let file = Some(("f", "net:\n  listen: 127.0.0.1:3\n"));
        let settings = Settings::resolve(&sources(&env, file));
        settings.unwrap().listen.port()
    };
    assert_eq!(listen("\"127.0.0.1:2\"\r"), 2);
    for empty in ["", " ", "\"\""] {
        assert_eq!(listen(empty), 3, "{empty:?}");
    }
}

#[test]
fn former_names_of_settings_go_on_working() {
    let text = "encryption:\n  deployments: on\nchecks:\n  pass: 3d\n  proofInterval: 2h\nalerts:\n  oplogBehind: 7m\n";
    let settings = from_file(text).unwrap();
    assert!(settings.encrypt);
    assert_eq!(
        (settings.scrub_cycle_days, settings.verification_interval_seconds),
        (3, 7200)
    );
    assert_eq!(settings.alert_oplog_behind_seconds, 420);
    let days = |variables: &[(&str, &str)]| {
        let env = |name: &str| {
            variables
                .iter()
                .find(|(of, _)| *of == name)
                .map(|(_, v)| (*v).to_owned())
        };
        let file = Some(("f", text));
        Settings::resolve(&sources(&env, file)).unwrap().scrub_cycle_days
    };
    let former = ("HEADWATER_CHECKS_PASS", "5d");
    assert_eq!(days(&[former]), 5);
    assert_eq!(days(&[former, ("HEADWATER_CHECKS_FULL_SCAN_INTERVAL", "6d")]), 6);
}

#[test]
fn a_setting_under_both_of_its_names_is_refused() {
    let text = "checks:\n  fullScanInterval: 3d\n  pass: 3d\n";
    assert_eq!(
        from_file(text).unwrap_err().to_string(),
        "headwater.yaml:3: checks.pass is the former name of checks.fullScanInterval, which is set too; remove one of them"
    );
}

#[test]
fn a_fault_in_the_environment_names_the_variable() {
    let env = |name: &str| (name == "HEADWATER_HEAD_BLOCK_CACHE").then(|| "1h".to_owned());
    let error = Settings::resolve(&sources(&env, None)).unwrap_err().to_string();
    assert!(
        error.starts_with("HEADWATER_HEAD_BLOCK_CACHE: head.blockCache"),
        "{error}"
    );
}
