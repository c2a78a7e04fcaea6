//! Logins with AWS keys, which only Atlas accepts. A mock plays the server's part of the login and checks what it
//! receives. Run with `cargo test --package headwater-mongo --features aws`.

use bson::{Binary, Document, doc, spec::BinarySubtype};
use headwater_mongo::ConnectionString;
use mongodb::options::{ServerApi, ServerApiVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

/// Length, request id, id of the request that is answered, and kind of message.
const HEADER: usize = 16;
const OP_MSG: i32 = 2013;

fn payload(body: &Document) -> Document {
    Document::from_reader(body.get_binary_generic("payload").unwrap().as_slice()).unwrap()
}

fn sasl(payload: &Document, done: bool) -> Document {
    let bytes = payload.to_vec().unwrap();
    let subtype = BinarySubtype::Generic;
    doc! { "ok": 1, "conversationId": 1, "done": done, "payload": Binary { subtype, bytes } }
}

/// Serves one connection; `sender` gets the client's credentials.
async fn answer(mut stream: TcpStream, sender: UnboundedSender<Document>) {
    let mut header = [0; HEADER];
    while stream.read_exact(&mut header).await.is_ok() {
        let length = i32::from_le_bytes(header[..4].try_into().unwrap()) as usize;
        let mut message = vec![0; length - HEADER];
        stream.read_exact(&mut message).await.unwrap();
        // Skip the flags and the kind of the only section.
        let body = Document::from_reader(&message[5..]).unwrap();
        let reply = match body.keys().next().unwrap().as_str() {
            "hello" => doc! { "ok": 1, "isWritablePrimary": true, "minWireVersion": 0, "maxWireVersion": 21,
            "maxBsonObjectSize": 16 << 20, "maxMessageSizeBytes": 48_000_000, "maxWriteBatchSize": 100_000 },
            "saslStart" => {
                assert_eq!(body.get_str("mechanism").unwrap(), "MONGODB-AWS");
                assert_eq!(body.get_str("$db").unwrap(), "$external");
                let mut bytes = payload(&body).get_binary_generic("r").unwrap().clone();
                bytes.extend([7; 32]);
                let subtype = BinarySubtype::Generic;
                sasl(
                    &doc! { "s": Binary { subtype, bytes }, "h": "sts.amazonaws.com" },
                    false,
                )
            }
            "saslContinue" => {
                sender.send(payload(&body)).unwrap();
                sasl(&doc! {}, true)
            }
            _ => doc! { "ok": 1 },
        };
        let reply = reply.to_vec().unwrap();
        let mut out = ((HEADER + 5 + reply.len()) as i32).to_le_bytes().to_vec();
        out.extend([0; 4]);
        out.extend(&header[4..8]);
        out.extend(OP_MSG.to_le_bytes());
        out.extend([0; 5]);
        out.extend(reply);
        stream.write_all(&out).await.unwrap();
    }
}

#[tokio::test]
async fn a_key_of_aws_logs_in() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, mut credentials) = unbounded_channel();
    let mut connections = JoinSet::new();
    let serve = async {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            connections.spawn(answer(stream, sender.clone()));
        }
    };
    let uri = format!(
        "mongodb://AKIATEST:se%2Fcret@{address}/shop?authMechanism=mongodb-aws&authMechanismProperties=AWS_SESSION_TOKEN:to%2Fken%3D"
    );
    let parsed = ConnectionString::parse(&uri).unwrap();
    assert!(parsed.warnings().is_empty(), "{:?}", parsed.warnings());
    let mut options = parsed.options().await.unwrap();
    // With an API version, the driver uses the newer protocol from the first message on.
    options.server_api = Some(ServerApi::builder().version(ServerApiVersion::V1).build());
    let client = headwater_mongo::client(options).unwrap();
    let admin = client.database("admin");
    tokio::select! {
        never = serve => never,
        pong = admin.run_command(doc! { "ping": 1 }) => drop(pong.unwrap()),
    }
    let received = credentials.recv().await.unwrap();
    let authorization = received.get_str("a").unwrap();
    assert!(
        authorization.starts_with("AWS4-HMAC-SHA256 Credential=AKIATEST/"),
        "{authorization}"
    );
    assert_eq!(received.get_str("t").unwrap(), "to/ken=");
}
