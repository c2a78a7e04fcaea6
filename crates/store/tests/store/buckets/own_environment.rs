//! Tests of clients that read the environment run in a process of their own. Its environment contains only addresses of
//! this machine. If a client uses a proxy or the metadata service without being configured to, its request reaches a
//! listener that must get none.

use std::net::TcpListener;
use std::process::Stdio;

use tokio::process::Command;

const MARK: &str = "HEADWATER_TEST_IN_OWN_ENVIRONMENT";

/// Runs the test of this name again in such a process, and returns `true` when it has passed; returns `false` within
/// that process. `metadata` is the address of the metadata service, for tests that need it.
pub async fn ran(test: &str, metadata: Option<&str>) -> bool {
    if std::env::var_os(MARK).is_some() {
        return false;
    }
    let forbidden = TcpListener::bind("127.0.0.1:0").unwrap();
    forbidden.set_nonblocking(true).unwrap();
    let nowhere = format!("http://{}", forbidden.local_addr().unwrap());
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", &format!("buckets::{test}"), "--nocapture"])
        .env_clear()
        .env(MARK, "1")
        .env("HOME", home.path())
        .env("AWS_METADATA_ENDPOINT", metadata.unwrap_or(&nowhere))
        .stdin(Stdio::null());
    for proxy in [
        "http_proxy",
        "HTTP_PROXY",
        "https_proxy",
        "HTTPS_PROXY",
        "all_proxy",
        "ALL_PROXY",
    ] {
        command.env(proxy, &nowhere);
    }
    let ended = command.output().await.unwrap();
    let said = [ended.stdout, ended.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(ended.status.success() && said.contains("1 passed"), "{said}");
    let came = forbidden.accept();
    assert!(
        came.is_err(),
        "a request went to the proxy of the environment: {came:?}"
    );
    true
}
