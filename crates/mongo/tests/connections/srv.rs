//! `mongodb+srv`: hosts and options come from DNS records. The test starts itself again in a separate network namespace
//! and answers the queries there, so none leaves this machine.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bson::doc;
use headwater_mongo::{ConnectionString, member_uri};
use headwater_testkit::{Mongod, MongodSpec};
use tempfile::TempDir;
use tokio::net::UdpSocket;

/// Set for the process in the separate network namespace.
const INSIDE: &str = "HEADWATER_TEST_OWN_NETWORK";
/// Starts the loopback device and replaces the machine's DNS server by the test's own.
const PREPARE: &str =
    r#"ip link set lo up && mount --bind "$1" /etc/resolv.conf && exec "$2" --exact "$3" --ignored --nocapture"#;

const A: u16 = 1;
const TXT: u16 = 16;
const SRV: u16 = 33;

/// The answer to one question about `shop.example.test`, whose only server is `db1.example.test` on this machine.
fn answer(question: &[u8], port: u16) -> Option<Vec<u8>> {
    let name_end = 12 + question.get(12..)?.iter().position(|byte| *byte == 0)?;
    let kind = u16::from_be_bytes(question.get(name_end + 1..name_end + 3)?.try_into().ok()?);
    let data: Option<Vec<u8>> = match kind {
        A => Some(Ipv4Addr::LOCALHOST.octets().to_vec()),
        TXT => Some(b"\x10authSource=admin".to_vec()),
        SRV => {
            let place = [0, 0, port].map(u16::to_be_bytes).concat();
            Some([place.as_slice(), b"\x03db1\x07example\x04test\0"].concat())
        }
        _ => None,
    };
    let mut out = question.get(..2)?.to_vec();
    // A reply without error, with one question, and one record or none.
    out.extend([0x81, 0x80, 0, 1, 0, u8::from(data.is_some()), 0, 0, 0, 0]);
    out.extend(question.get(12..name_end + 5)?);
    if let Some(data) = data {
        out.extend([0xC0, 12]);
        out.extend(kind.to_be_bytes());
        out.extend([0, 1, 0, 0, 0, 60]);
        out.extend((data.len() as u16).to_be_bytes());
        out.extend(data);
    }
    Some(out)
}

async fn serve(port: u16) {
    let socket = UdpSocket::bind("127.0.0.1:53").await.unwrap();
    let mut question = [0; 512];
    loop {
        let (length, from) = socket.recv_from(&mut question).await.unwrap();
        if let Some(answer) = answer(&question[..length], port) {
            socket.send_to(&answer, from).await.unwrap();
        }
    }
}

async fn ask_the_server() {
    let folder = TempDir::new().unwrap();
    let mongod = Mongod::start(MongodSpec::default(), folder.path().to_owned())
        .await
        .unwrap();
    let pong = tokio::select! {
        () = serve(mongod.port()) => None,
        pong = async { check_sources_of_logins().await; ping(mongod.port()).await } => Some(pong),
    };
    pong.unwrap().unwrap();
}

/// The record names `admin`, as those of Atlas do.
async fn check_sources_of_logins() {
    for (rest, source) in [
        (
            "shop.example.test/?authMechanism=MONGODB-OIDC&authMechanismProperties=ENVIRONMENT:k8s",
            "$external",
        ),
        ("ann:x@shop.example.test/shop", "admin"),
        ("ann:x@shop.example.test/shop?authSource=own", "own"),
    ] {
        let cluster = format!("mongodb+srv://{rest}");
        for uri in [member_uri(&cluster, "sh0", &["db1.example.test".to_owned()]), cluster] {
            let options = ConnectionString::parse(&uri).unwrap().options().await.unwrap();
            assert_eq!(options.credential.unwrap().source.as_deref(), Some(source), "{uri}");
        }
    }
}

/// Connects to the server using only its DNS records.
async fn ping(port: u16) -> mongodb::error::Result<bson::Document> {
    let parsed = ConnectionString::parse("mongodb+srv://shop.example.test/?tls=false").unwrap();
    assert!(parsed.is_srv());
    let mut options = parsed.options().await.unwrap();
    assert!(options.credential.is_none(), "authSource alone is no login");
    assert_eq!(options.hosts[0].to_string(), format!("db1.example.test:{port}"));
    options.server_selection_timeout = Some(Duration::from_secs(60));
    let client = headwater_mongo::client(options).unwrap();
    client.database("admin").run_command(doc! { "ping": 1 }).await
}

#[tokio::test]
#[ignore = "needs the privileges of root"]
async fn hosts_are_found_by_their_dns_records() {
    if std::env::var_os(INSIDE).is_some() {
        return ask_the_server().await;
    }
    let folder = TempDir::new().unwrap();
    let resolv = folder.path().join("resolv.conf");
    std::fs::write(&resolv, "nameserver 127.0.0.1\n").unwrap();
    let inside = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-c", PREPARE, "sh"])
        .args([
            resolv.as_path(),
            &std::env::current_exe().unwrap(),
            Path::new("srv::hosts_are_found_by_their_dns_records"),
        ])
        .env(INSIDE, "1")
        .output()
        .unwrap();
    assert!(
        inside.status.success() && String::from_utf8_lossy(&inside.stdout).contains("1 passed"),
        "{}{}",
        String::from_utf8_lossy(&inside.stdout),
        String::from_utf8_lossy(&inside.stderr)
    );
}
