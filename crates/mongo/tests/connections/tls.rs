//! Real mongods with TLS, and the messages when it fails. The commands in the messages are run, as a user would.

use std::path::Path;
use std::time::Duration;

use bson::doc;
use headwater_mongo::{ConnectionString, message};
use headwater_testkit::{Mongod, MongodSpec};
use tempfile::TempDir;
use tokio::process::Command;

/// Set for the child process that uses the machine's own list of authorities.
const CHILD: &str = "HEADWATER_TEST_URI";

/// Runs a shell command in a folder.
async fn shell(folder: &Path, command: &str) {
    let done = Command::new("sh")
        .arg("-c")
        .arg(command)
        .current_dir(folder)
        .output()
        .await
        .unwrap();
    assert!(
        done.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
}

/// Starts a server that requires TLS, with this file of its key and certificate, and waits until it listens.
async fn mongod(files: &Path, key: &str) -> Mongod {
    let file = |name: &str| files.join(name).display().to_string();
    let arguments = [
        "--tlsMode",
        "requireTLS",
        "--tlsCAFile",
        &file("ca.crt"),
        "--tlsCertificateKeyFile",
        &file(key),
    ];
    let spec = MongodSpec::default().arguments(&arguments);
    Mongod::start(spec, files.join(key).with_extension("mongod"))
        .await
        .unwrap()
}

/// Pings a server that must answer, however slow the machine is.
async fn connect(uri: &str) {
    ping(uri, Duration::from_secs(60)).await.unwrap();
}

/// Pings a server briefly, since the driver reports a fault only when its time is over.
async fn ask(uri: &str) -> Result<(), String> {
    ping(uri, Duration::from_secs(3)).await
}

/// The error is what a user would read.
async fn ping(uri: &str, timeout: Duration) -> Result<(), String> {
    let mut options = ConnectionString::parse(uri)?.options().await.unwrap();
    options.server_selection_timeout = Some(timeout);
    let client = headwater_mongo::client(options)?;
    let answer = client.database("admin").run_command(doc! { "ping": 1 }).await;
    answer.map(|_| ()).map_err(|e| message::plain(&e.kind.to_string()))
}

#[tokio::test]
async fn the_messages_of_tls_faults_lead_to_a_connection() {
    if let Ok(uri) = std::env::var(CHILD) {
        return connect(&uri).await;
    }
    let folder = TempDir::new().unwrap();
    let files = folder.path();
    let file = |name: &str| files.join(name).display().to_string().replace('/', "%2F");
    shell(
        files,
        "openssl req -x509 -newkey rsa:2048 -nodes -days 9 -subj /CN=127.0.0.1 -keyout ca.key -out ca.crt && cat ca.crt ca.key > ca.pem",
    )
    .await;

    let server = mongod(files, "ca.pem").await;
    let message = ask(&format!(
        "mongodb://127.0.0.1:{}/?tlsCAFile={}",
        server.port(),
        file("ca.crt")
    ))
    .await
    .unwrap_err();
    assert!(
        message.contains(&format!("127.0.0.1:{} is a CA certificate", server.port())),
        "{message}"
    );
    let (_, command) = message.split_once("tlsCAFile to server.crt: ").unwrap();
    shell(files, command).await;
    drop(server);

    let server = mongod(files, "server.pem").await;
    let uri = format!("mongodb://127.0.0.1:{}/", server.port());
    let message = ask(&uri).await.unwrap_err();
    assert!(message.contains("add tls=true"), "{message}");
    let message = ask(&format!("{uri}?tls=true&tlsCAFile={}", file("ca.crt")))
        .await
        .unwrap_err();
    assert!(message.contains("does not trust"), "{message}");
    let uri = format!("{uri}?tls=true&compressors=zstd,snappy,zlib");
    let trusting = format!("{uri}&tlsCAFile={}", file("server.crt"));
    let message = ask(&trusting).await.unwrap_err();
    assert!(message.contains("add tlsCertificateKeyFile="), "{message}");

    shell(
        files,
        "openssl req -x509 -newkey rsa:2048 -passout pass:hu%sh -days 9 -CA ca.crt -CAkey ca.key -subj /CN=backup \
         -addext basicConstraints=critical,CA:FALSE -keyout client.key -out client.crt && cat client.crt client.key > client.pem",
    )
    .await;
    // OpenSSL encrypts new keys with a cipher that the driver does not know.
    let own = |name: &str| format!("tlsCertificateKeyFile={}&tlsCertificateKeyFilePassword", file(name));
    let message = ask(&format!("{trusting}&{}=hu%25sh", own("client.pem")))
        .await
        .unwrap_err();
    let (_, command) = message.split_once("convert the file: ").unwrap();
    let typed = "-topk8 -passin pass:hu%sh -passout pass:hu%sh";
    shell(files, &command.replace("-topk8", typed)).await;
    connect(&format!("{trusting}&{}=hu%25sh", own("new.pem"))).await;
    let message = ask(&format!("{trusting}&{}=other", own("new.pem"))).await.unwrap_err();
    assert!(message.contains("new.pem cannot be decrypted with"), "{message}");

    // A process reads the machine's list once, so another list needs another process.
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tls::the_messages_of_tls_faults_lead_to_a_connection"])
        .env("SSL_CERT_FILE", files.join("server.crt"))
        .env(CHILD, format!("{uri}&{}=hu%25sh", own("new.pem")))
        .output()
        .await
        .unwrap();
    let output = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && output.contains("1 passed"), "{output}");
}
