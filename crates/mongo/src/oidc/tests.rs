//! Only Atlas and MongoDB Enterprise accept OIDC. Mocks on loopback play the server and the metadata service.

use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use mongodb::options::{ServerApi, ServerApiVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::*;
use crate::ConnectionString;

const OIDC: &str = "authMechanism=MONGODB-OIDC&authMechanismProperties=ENVIRONMENT";

async fn options(uri: &str) -> ClientOptions {
    ConnectionString::parse(uri).unwrap().options().await.unwrap()
}

/// Serves one connection of the driver; `tokens` gets what it logs in with.
async fn mongod(mut stream: TcpStream, tokens: UnboundedSender<String>) {
    let mut header = [0; 16];
    while stream.read_exact(&mut header).await.is_ok() {
        let mut message = vec![0; i32::from_le_bytes(header[..4].try_into().unwrap()) as usize - 16];
        stream.read_exact(&mut message).await.unwrap();
        // The flags and the kind of the only section come first.
        let body = Document::from_reader(&message[5..]).unwrap();
        let reply = match body.get_binary_generic("payload") {
            Ok(payload) => {
                assert_eq!(body.get_str("mechanism").unwrap(), "MONGODB-OIDC");
                assert_eq!(body.get_str("$db").unwrap(), "$external");
                let payload = Document::from_reader(payload.as_slice()).unwrap();
                tokens.send(payload.get_str("jwt").unwrap().to_owned()).unwrap();
                let (subtype, bytes) = (BinarySubtype::Generic, Vec::new());
                doc! { "ok": 1, "conversationId": 1, "done": true, "payload": Binary { subtype, bytes } }
            }
            Err(_) => doc! { "ok": 1, "isWritablePrimary": true, "minWireVersion": 0, "maxWireVersion": 21,
            "maxBsonObjectSize": 16 << 20, "maxMessageSizeBytes": 48_000_000, "maxWriteBatchSize": 100_000 },
        };
        let reply = reply.to_vec().unwrap();
        let (length, op_msg) = ((21 + reply.len() as i32).to_le_bytes(), 2013_i32.to_le_bytes());
        let out = [&length[..], &[0; 4], &header[4..8], &op_msg, &[0; 5], &reply].concat();
        stream.write_all(&out).await.unwrap();
    }
}

/// Logs in, and returns the token that the server got. Every variable has the one value, so no default address is asked.
async fn log_in(user: &str, environment: &str, every_variable: &str) -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut options = options(&format!("mongodb://{user}{address}/?{OIDC}:{environment}")).await;
    // With an API version, the driver uses the newer protocol from the first message on.
    options.server_api = Some(ServerApi::builder().version(ServerApiVersion::V1).build());
    prepare(&mut options, |_| Some(every_variable.to_owned()))?;
    let admin = mongodb::Client::with_options(options).unwrap().database("admin");
    let ((sender, mut tokens), mut connections) = (unbounded_channel(), JoinSet::new());
    let serve = async {
        loop {
            connections.spawn(mongod(listener.accept().await.unwrap().0, sender.clone()));
        }
    };
    tokio::select! {
        never = serve => never,
        pong = admin.run_command(doc! { "ping": 1 }) => drop(pong.map_err(|e| e.to_string())?),
    }
    Ok(tokens.recv().await.unwrap())
}

#[tokio::test]
async fn a_pod_logs_in_with_its_token_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token").display().to_string();
    let fault = log_in("", "k8s", &file).await.unwrap_err();
    assert!(fault.contains(&file) && fault.contains("mount the token"), "{fault}");
    std::fs::write(&file, "a.b.c\n").unwrap();
    assert_eq!(log_in("", "k8s", &file).await.unwrap(), "a.b.c");
}

#[tokio::test]
async fn machines_at_azure_and_google_log_in_with_the_token_of_their_metadata_service() {
    let azure = [
        "/metadata/identity/oauth2/token?api-version=2018-02-01&resource=api%3a%2f%2fdb&client_id=me ",
        "metadata: true",
    ];
    let google = [
        "/service-accounts/default/identity?audience=api%3a%2f%2fdb ",
        "metadata-flavor: google",
    ];
    for (user, cloud, scheme, wanted, answer) in [
        (
            "me@",
            "azure",
            "http://",
            azure,
            r#"{"access_token": "a.b.c", "expires_in": "3599"}"#,
        ),
        ("", "gcp", "", google, "a.b.c"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = format!("{scheme}{address}");
        let issuer = Issuer::of(cloud, "", None, |_| Some(service.clone()));
        assert!(
            format!("{issuer:?}").contains(&format!("(\"http://{address}/")),
            "only the mock may be asked"
        );
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap().to_lowercase()
        };
        let environment = format!("{cloud},TOKEN_RESOURCE:api://db");
        let (token, request) = tokio::join!(async { log_in(user, &environment, &service).await.unwrap() }, serve);
        assert!(
            token == "a.b.c" && wanted.iter().all(|part| request.contains(part)),
            "{request}"
        );
    }
}

/// Nothing connects here.
#[tokio::test]
async fn only_listed_servers_get_the_token() {
    for (hosts, more, listed, is_allowed) in [
        ("a.b.mongodb.net,localhost:1", "", "", true),
        ("db1.example", "", "", false),
        ("notmongodb.net", "", "", false),
        ("localhost,db1.example", "", "db2.example", false),
        ("DB1.example,db.corp.example", "", "db1.example, *.Corp.example\n", true),
        ("localhost", "&proxyHost=proxy.example", "", false),
    ] {
        let mut options = options(&format!("mongodb://{hosts}/?{OIDC}:k8s{more}")).await;
        let prepared = prepare(&mut options, |name| {
            (name == "HEADWATER_OIDC_HOSTS").then(|| listed.to_owned())
        });
        assert_eq!(prepared.is_ok(), is_allowed, "{hosts}{more}: {prepared:?}");
    }
}

#[test]
fn a_wrong_login_is_named_with_the_fix() {
    for (uri, cause) in [
        ("mongodb://h/?authMechanism=MONGODB-OIDC".to_owned(), "ENVIRONMENT:k8s"),
        (format!("mongodb://h/?{OIDC}:azure"), "TOKEN_RESOURCE"),
        (format!("mongodb://h/?{OIDC}:hush"), "ENVIRONMENT:k8s"),
        (format!("mongodb://u:hush@h/?{OIDC}:k8s"), "takes no password"),
        (format!("mongodb://h/?{OIDC}:k8s&authSource=admin"), "$external"),
    ] {
        let fault = crate::check(&uri).unwrap_err();
        assert!(fault.contains(cause) && !fault.contains("hush"), "{uri}: {fault}");
    }
}

/// Nothing connects here.
#[test]
fn each_variable_names_the_issuer_of_its_environment() {
    for (environment, variable) in [
        ("k8s", "AZURE_FEDERATED_TOKEN_FILE"),
        ("k8s", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("azure", "AZURE_POD_IDENTITY_AUTHORITY_HOST"),
        ("gcp", "GCE_METADATA_HOST"),
    ] {
        let issuer = Issuer::of(environment, "", None, |name| {
            (name == variable).then(|| "chosen".to_owned())
        });
        assert!(format!("{issuer:?}").contains("chosen"), "{variable}: {issuer:?}");
    }
}
