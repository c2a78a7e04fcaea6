//! MongoDB's wire protocol without a driver. Commands are sent exactly as they are written, with the session, version and
//! transaction fields of the test; a driver would add its own.

use anyhow::{Context, Result, bail, ensure};
use bson::{Document, RawDocumentBuf, doc};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const OP_MSG: i32 = 2013;
/// The length, the id of the request, that of the answered one, and the kind of message.
const HEADER_BYTES: usize = 16;
/// The flags, and the kind of the only section.
const PREFIX_BYTES: usize = 5;
const REPLY_BYTES_MAX: usize = 64 << 20;

/// A connection to one server.
#[derive(Debug)]
pub struct Wire {
    stream: TcpStream,
    requests: i32,
}

impl Wire {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Wire> {
        let stream = TcpStream::connect(address)
            .await
            .with_context(|| format!("cannot reach {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Wire { stream, requests: 0 })
    }

    /// Runs a command; the reply may be an error.
    pub async fn ask(&mut self, db: &str, command: &Document) -> Result<Document> {
        Ok(bson::deserialize_from_slice(
            self.ask_raw(db, command).await?.as_bytes(),
        )?)
    }

    /// Runs a command, and returns the exact bytes of the reply.
    pub async fn ask_raw(&mut self, db: &str, command: &Document) -> Result<RawDocumentBuf> {
        let mut command = command.clone();
        command.insert("$db", db);
        let body = bson::serialize_to_vec(&command)?;
        self.requests += 1;
        let length = HEADER_BYTES + PREFIX_BYTES + body.len();
        let mut message = Vec::with_capacity(length);
        for number in [length as i32, self.requests, 0, OP_MSG, 0] {
            message.extend(number.to_le_bytes());
        }
        message.push(0);
        message.extend(body);
        self.stream.write_all(&message).await?;
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).await?;
        let length = i32::from_le_bytes(length) as usize;
        let sane = (HEADER_BYTES + PREFIX_BYTES..REPLY_BYTES_MAX).contains(&length);
        ensure!(sane, "a reply of {length} bytes");
        let mut reply = vec![0; length - 4];
        self.stream.read_exact(&mut reply).await?;
        Ok(RawDocumentBuf::from_bytes(
            reply.split_off(HEADER_BYTES - 4 + PREFIX_BYTES),
        )?)
    }

    /// Runs a command that must succeed.
    pub async fn command(&mut self, db: &str, command: &Document) -> Result<Document> {
        let reply = self.ask(db, command).await?;
        if is_done(&reply) {
            return Ok(reply);
        }
        bail!("{command} on {db} was refused: {reply}")
    }

    /// All matching documents, which must fit into one reply.
    pub async fn find(&mut self, db: &str, collection: &str, filter: Document) -> Result<Vec<Document>> {
        let command = doc! {
            "find": collection, "filter": filter, "batchSize": 100_000, "singleBatch": true,
            "readConcern": { "level": "majority" },
        };
        first_batch(&self.command(db, &command).await?)
    }
}

/// Whether a command and all its writes succeeded.
pub fn is_done(reply: &Document) -> bool {
    let ok = reply.get_f64("ok").is_ok_and(|ok| ok == 1.0) || reply.get_i32("ok").is_ok_and(|ok| ok == 1);
    ok && !reply.contains_key("writeErrors") && !reply.contains_key("writeConcernError")
}

/// The documents of a cursor's first reply.
pub fn first_batch(reply: &Document) -> Result<Vec<Document>> {
    let batch = reply.get_document("cursor")?.get_array("firstBatch")?;
    let document = |item: &bson::Bson| item.as_document().cloned().context("a result that is no document");
    batch.iter().map(document).collect()
}

/// Reads a request: its id, and its command. Sequences of documents become arrays of the command.
pub async fn receive(caller: &mut TcpStream) -> Result<(i32, Document)> {
    let mut header = [0; 5];
    for number in &mut header {
        *number = caller.read_i32_le().await?;
    }
    let [length, id, _, kind, flags] = header;
    ensure!(kind == OP_MSG, "a message of kind {kind}");
    let mut sections = vec![0; usize::try_from(length)? - size_of_val(&header)];
    caller.read_exact(&mut sections).await?;
    // Servers append a checksum.
    sections.truncate(sections.len() - if flags & 1 == 1 { 4 } else { 0 });
    let (mut rest, mut command, mut sequences) = (&sections[..], Document::new(), Document::new());
    while let Some((kind, after)) = rest.split_first() {
        let length = u32::from_le_bytes(*after.first_chunk().context("a section without a length")?);
        let section;
        (section, rest) = after.split_at(length as usize);
        if *kind == 0 {
            command = Document::from_reader(section)?;
            continue;
        }
        let name = std::ffi::CStr::from_bytes_until_nul(&section[4..])?.to_str()?;
        let (mut bytes, mut documents) = (&section[4 + name.len() + 1..], Vec::new());
        while !bytes.is_empty() {
            documents.push(Document::from_reader(&mut bytes)?);
        }
        sequences.insert(name, documents);
    }
    command.extend(sequences);
    Ok((id, command))
}

/// Sends the reply to a request.
pub async fn answer(caller: &mut TcpStream, id: i32, reply: &Document) -> Result<()> {
    let body = reply.to_vec()?;
    let header = [
        i32::try_from(HEADER_BYTES + PREFIX_BYTES + body.len())?,
        0,
        id,
        OP_MSG,
        0,
    ]
    .map(i32::to_le_bytes);
    Ok(caller.write_all(&[header.as_flattened(), &[0], &body].concat()).await?)
}
