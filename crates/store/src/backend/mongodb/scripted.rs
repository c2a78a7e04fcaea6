//! A server with scripted answers, for situations that a real one has only in the instant between two steps of the
//! store.

use std::sync::{Arc, Mutex};

use bson::{Document, doc};
use headwater_host::Host;
use mongodb::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{BlobId, MongodbObjects};

type Answer = Arc<dyn Fn(&str, &Document) -> Option<Document> + Send + Sync>;

/// The commands that the server received, each with a name such as `update pending`.
#[derive(Clone, Default)]
struct Commands(Arc<Mutex<Vec<(String, Document)>>>);

impl Commands {
    fn names(&self) -> Vec<String> {
        let all = self.0.lock().unwrap();
        let data = all.iter().filter(|(name, _)| name.contains(' '));
        data.map(|(name, _)| name.clone()).collect()
    }

    fn has(&self, name: &str) -> bool {
        self.names().iter().any(|command| command == name)
    }
}

/// Starts a server that answers with `answer`, or with success where that returns `None`; returns its address.
async fn server(
    host: &Host,
    commands: &Commands,
    answer: impl Fn(&str, &Document) -> Option<Document> + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = address.clone();
    let commands = commands.clone();
    let answer: Answer = Arc::new(answer);
    let spawn = host.clone();
    host.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            spawn
                .spawn(converse(stream, own.clone(), commands.clone(), answer.clone()))
                .detach();
        }
    })
    .detach();
    address
}

/// A store on such a server.
async fn scripted(
    commands: &Commands,
    answer: impl Fn(&str, &Document) -> Option<Document> + Send + Sync + 'static,
) -> MongodbObjects {
    let host = Host::real().unwrap();
    let address = server(&host, commands, answer).await;
    let client = Client::with_uri_str(format!("mongodb://{address}/?replicaSet=s"))
        .await
        .unwrap();
    MongodbObjects::new(client, "d", host)
}

async fn converse(mut stream: TcpStream, own: String, commands: Commands, answer: Answer) {
    const OP_REPLY: i32 = 1;
    const OP_MSG: i32 = 2013;
    loop {
        let mut head = [0; 16];
        if stream.read_exact(&mut head).await.is_err() {
            return;
        }
        let number = |at: usize| i32::from_le_bytes(head[at..at + 4].try_into().unwrap());
        let mut body = vec![0; number(0) as usize - 16];
        stream.read_exact(&mut body).await.unwrap();

        let is_message = number(12) == OP_MSG;
        let command = if is_message { message(&body[4..]) } else { query(&body) };
        let (verb, what) = command.iter().next().unwrap();
        let name = [Some(verb.as_str()), what.as_str()].into_iter().flatten();
        let name = name.collect::<Vec<_>>().join(" ");

        let response = answer(&name, &command);
        commands.0.lock().unwrap().push((name.clone(), command));
        let response = response.unwrap_or_else(|| match name.to_lowercase().as_str() {
            "hello" | "ismaster" => hello(&own),
            name if name.starts_with("find") => found(Vec::new()),
            _ => doc! { "ok": 1, "n": 1, "nModified": 1 },
        });

        let kind = if is_message { OP_MSG } else { OP_REPLY };
        // The bytes before the document. OP_MSG: flags and section kind; OP_REPLY: flags, cursor id, position and
        // number of documents.
        let mut before = if is_message { vec![0; 5] } else { vec![0; 20] };
        if !is_message {
            before[16] = 1;
        }
        let body = [before, bson::serialize_to_vec(&response).unwrap()].concat();
        let mut reply = Vec::new();
        for number in [16 + body.len() as i32, 1, number(4), kind] {
            reply.extend(number.to_le_bytes());
        }
        reply.extend(body);
        stream.write_all(&reply).await.unwrap();
    }
}

/// Reads a command in the old wire format (OP_QUERY), which the driver uses for its first greeting.
fn query(body: &[u8]) -> Document {
    let end = 4 + body[4..].iter().position(|byte| *byte == 0).unwrap();
    bson::deserialize_from_slice(&body[end + 9..]).unwrap()
}

fn message(mut sections: &[u8]) -> Document {
    let mut command = Document::new();
    while let [kind, rest @ ..] = sections {
        let length = i32::from_le_bytes(rest[..4].try_into().unwrap()) as usize;
        if *kind == 0 {
            let read: Document = bson::deserialize_from_slice(&rest[..length]).unwrap();
            command = read.into_iter().chain(command).collect();
        } else {
            let end = 4 + rest[4..].iter().position(|byte| *byte == 0).unwrap();
            let name = String::from_utf8(rest[4..end].to_vec()).unwrap();
            let mut documents = Vec::new();
            let mut at = end + 1;
            while at < length {
                let document_len = i32::from_le_bytes(rest[at..at + 4].try_into().unwrap()) as usize;
                let document: Document = bson::deserialize_from_slice(&rest[at..at + document_len]).unwrap();
                documents.push(bson::Bson::Document(document));
                at += document_len;
            }
            command.insert(name, documents);
        }
        sections = &rest[length..];
    }
    command
}

fn hello(own: &str) -> Document {
    doc! {
        "ok": 1, "ismaster": true, "isWritablePrimary": true, "helloOk": true, "readOnly": false,
        "setName": "s", "setVersion": 1, "hosts": [own], "me": own, "primary": own,
        "maxBsonObjectSize": 16 << 20, "maxMessageSizeBytes": 48_000_000, "maxWriteBatchSize": 100_000,
        "localTime": bson::DateTime::MIN, "logicalSessionTimeoutMinutes": 30, "connectionId": 1,
        "minWireVersion": 0, "maxWireVersion": 17,
    }
}

fn found(documents: Vec<Document>) -> Document {
    doc! { "ok": 1, "cursor": { "id": 0_i64, "ns": "d.objects", "firstBatch": documents } }
}

/// The sweep found the entry of a write that was then committed: the entry is gone, and an object refers to the chunks.
#[tokio::test]
async fn bytes_without_an_entry_are_left_alone() {
    let commands = Commands::default();
    let store = scripted(&commands, |name, _| {
        (name == "update pending").then(|| doc! { "ok": 1, "n": 0, "nModified": 0 })
    })
    .await;
    store.drop_chunks("k", BlobId([7; 16])).await.unwrap();
    assert_eq!(commands.names(), ["update pending"]);
}

#[tokio::test]
async fn bytes_with_an_entry_go_before_their_entry() {
    let commands = Commands::default();
    let store = scripted(&commands, |_, _| None).await;
    store.drop_chunks("k", BlobId([7; 16])).await.unwrap();
    assert_eq!(commands.names(), ["update pending", "delete chunks", "delete pending"]);
}

/// A server that committed the first attempt of a transaction although its answer was lost: the writer finds its own
/// object.
async fn committed_unheard(commands: &Commands) -> MongodbObjects {
    let seen = commands.clone();
    let tries = Mutex::new(0);
    scripted(commands, move |name, command| match name {
        "insert objects" => {
            *tries.lock().unwrap() += 1;
            let taken = doc! { "index": 0, "code": 11000, "errmsg": "E11000 duplicate key error" };
            Some(doc! { "ok": 1, "n": 0, "writeErrors": [taken] })
        }
        "find objects" if *tries.lock().unwrap() > 0 || command.get("projection").is_none() => {
            let all = seen.0.lock().unwrap();
            let entry = all.iter().find(|(name, _)| name == "insert pending");
            let (_, entry) = entry?;
            let id = entry.get_array("documents").unwrap()[0]
                .as_document()
                .unwrap()
                .get("_id");
            Some(found(vec![
                doc! { "_id": "k", "size": 300_000_i64, "chunks": id.cloned() },
            ]))
        }
        // Its entry is gone.
        "update pending" => Some(doc! { "ok": 1, "n": 0, "nModified": 0 }),
        _ => None,
    })
    .await
}

#[tokio::test]
async fn a_writer_that_finds_its_key_taken_by_itself_has_written_it_and_drops_nothing() {
    let commands = Commands::default();
    let store = committed_unheard(&commands).await;
    let bytes = bytes::Bytes::from(vec![1; 300_000]);
    let put = store.write_new("k", &bytes).await.unwrap();
    assert_eq!(put, crate::objects::Put::Created);
    assert!(!commands.has("delete chunks"), "{:?}", commands.names());
}

#[tokio::test]
async fn a_writer_that_finds_its_own_bytes_in_the_place_of_the_old_ones_has_replaced_them() {
    let commands = Commands::default();
    let store = committed_unheard(&commands).await;
    let bytes = bytes::Bytes::from(vec![1; 300_000]);
    store.replace("k", &bytes).await.unwrap();
    assert!(!commands.has("delete chunks"), "{:?}", commands.names());
    assert!(!commands.has("delete pending"), "{:?}", commands.names());
}

/// The mechanism PLAIN sends the password itself to the server.
#[tokio::test]
async fn a_password_that_is_changed_in_its_file_is_used_without_a_restart() {
    let host = Host::real().unwrap();
    let commands = Commands::default();
    let address = server(&host, &commands, |name, _| {
        name.starts_with("saslStart")
            .then(|| doc! { "ok": 1, "done": true, "conversationId": 1, "payload": super::read::binary(&[]) })
    })
    .await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    std::fs::write(&file, "old\n").unwrap();
    let uri = format!(
        "mongodb://u:none@{address}/d?replicaSet=s&authMechanism=PLAIN&passwordFile={}",
        file.display()
    );
    let Ok(headwater_model::StoreUri::Mongodb(config)) = uri.parse() else {
        panic!("{uri}")
    };
    let (store, _) = super::connect(&config, crate::backend::open::Access::Write, &host)
        .await
        .unwrap();

    let shown = || {
        let all = commands.0.lock().unwrap();
        let payloads = all.iter().filter_map(|(_, command)| match command.get("payload") {
            Some(bson::Bson::Binary(payload)) => Some(String::from_utf8(payload.bytes.clone()).unwrap()),
            _ => None,
        });
        payloads.collect::<Vec<_>>()
    };
    assert!(!shown().is_empty() && shown().iter().all(|payload| payload == "\0u\0old"));

    std::fs::write(&file, "new\n").unwrap();
    for _ in 0..100 {
        store.delete("k").await.unwrap();
        if shown().iter().any(|payload| payload == "\0u\0new") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("{:?}", shown());
}
