//! The fields of an oplog entry, read in one pass and without copies.

use headwater_model::{CollectionUuid, Optime, Ts};

use crate::raw::{self, BsonError, Element};

/// An oplog entry, or an operation within an `applyOps`, as slices of its bytes.
///
/// Fields that do not concern the data (`stmtId`, post-images …) are ignored.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Its optime; [`Optime::ZERO`] for operations within an entry.
    pub position: Optime,
    /// The kind of operation.
    pub op: Op<'a>,
    /// `db.collection`. Only commands that name a collection use its database; all else goes by UUID.
    pub ns: &'a [u8],
    /// The collection.
    pub collection: Option<CollectionUuid>,
    /// The operation: a document, an update, a command.
    pub o: &'a [u8],
    /// For an update: the document key.
    pub o2: Option<&'a [u8]>,
    /// The session id, as a whole document.
    pub lsid: Option<&'a [u8]>,
    /// The number of the transaction or retryable write within the session.
    pub txn_number: Option<i64>,
    /// The previous entry of the same transaction; `Some(Ts::ZERO)` for the first.
    pub previous: Option<Ts>,
    /// For an update within an `applyOps`: whether it is an upsert, if the entry says so.
    pub upsert: Option<bool>,
    /// For an `applyOps`: how it belongs with the entries before and after it.
    pub batch: Batch,
    /// Whether it refers to a pre-image of the document.
    pub has_pre_image: bool,
    /// Whether a migration between shards wrote it.
    pub from_migrate: bool,
    /// Whether a server from 5.0 on wrote it; `None` for operations within an entry, which do not show it.
    ///
    /// It shows in the order of the fields: `v` comes before `wall` from 5.0 on, and after it on 4.4. 4.2 has `v` first
    /// as well, but `h` before it.
    pub since_5_0: Option<bool>,
    /// The filter that holds from this entry on; see [`crate::filter`].
    pub filter: Option<&'a [u8]>,
    /// Whether the field `v` has been read so far, which decides `since_5_0`.
    has_seen_v: bool,
}

/// How an `applyOps` belongs with others: its field `multiOpType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Batch {
    /// 0 or missing: the other fields show it.
    Unmarked,
    /// 1: it takes effect by itself, although `prevOpTime` names an entry (vectored inserts from 8.0 on).
    Separate,
    /// 2: retryable writes that take effect together (from 9.0 on). `prevOpTime` of the first entry names the session's
    /// write before, which does not belong to them.
    Atomic,
    /// Anything else.
    Unknown(i64),
}

/// The kinds of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op<'a> {
    /// `i`
    Insert,
    /// `u`
    Update,
    /// `d`
    Delete,
    /// `c`
    Command,
    /// `n`
    Noop,
    /// `ci`, `cu`, `cd`, `km`, `cmk`: changes of the server's own storage (from 8.2 on), which a logical copy does not
    /// have.
    Storage,
    /// Anything else.
    Unknown(&'a [u8]),
}

impl<'a> Entry<'a> {
    /// Reads an entry or an inner operation.
    pub fn read(bytes: &'a [u8]) -> Result<Self, BsonError> {
        let mut entry = Entry {
            position: Optime::ZERO,
            op: Op::Unknown(&[]),
            ns: &[],
            collection: None,
            o: &[],
            o2: None,
            lsid: None,
            txn_number: None,
            previous: None,
            upsert: None,
            batch: Batch::Unmarked,
            has_pre_image: false,
            from_migrate: false,
            since_5_0: None,
            filter: None,
            has_seen_v: false,
        };
        for field in raw::elements(bytes) {
            entry.read_field(field?)?;
        }
        if entry.o.is_empty() {
            return Err(BsonError::NoField("o"));
        }
        Ok(entry)
    }

    fn read_field(&mut self, field: Element<'a>) -> Result<(), BsonError> {
        match field.name {
            b"op" => self.op = Op::of(field.text()),
            b"ns" => self.ns = field.text().unwrap_or_default(),
            b"ui" => self.collection = field.uuid().map(CollectionUuid),
            b"o" => self.o = field.document().ok_or(BsonError::NoField("o"))?,
            b"o2" => self.o2 = field.document(),
            b"ts" => self.position.ts = Ts(field.timestamp().ok_or(BsonError::NoField("ts"))?),
            b"t" => self.position.term = field.number().ok_or(BsonError::NoField("t"))?,
            b"lsid" => self.lsid = field.document(),
            b"txnNumber" => self.txn_number = field.number(),
            b"prevOpTime" => {
                let inner = field.document().ok_or(BsonError::NoField("prevOpTime"))?;
                self.previous = raw::find(inner, "ts")?.and_then(|ts| ts.timestamp()).map(Ts);
            }
            b"b" => self.upsert = field.bool(),
            b"multiOpType" => self.batch = Batch::of(field.number()),
            b"preImageOpTime" => self.has_pre_image = true,
            b"fromMigrate" => self.from_migrate = field.is_true(),
            crate::filter::FIELD => self.filter = field.document(),
            b"h" => self.since_5_0 = Some(false),
            b"v" => self.has_seen_v = true,
            b"wall" => self.since_5_0 = self.since_5_0.or(Some(self.has_seen_v)),
            _ => {}
        }
        Ok(())
    }

    /// Whether it belongs to a transaction or a retryable write of a session.
    pub fn is_in_session(&self) -> bool {
        self.lsid.is_some() && self.txn_number.is_some()
    }

    /// Whether it changes nothing but the position of a head.
    pub fn is_plain_noop(&self) -> bool {
        self.op == Op::Noop && self.ns.is_empty() && self.filter.is_none()
    }

    /// Whether it is the no-op that an idle primary writes by itself.
    pub fn is_periodic_noop(&self) -> bool {
        self.is_plain_noop()
            && matches!(raw::find(self.o, "msg"), Ok(Some(message)) if message.text() == Some(b"periodic noop"))
    }

    /// The operations within an `applyOps`, or else the entry itself. This ignores whether a transaction has committed.
    pub fn operations(self) -> impl Iterator<Item = Entry<'a>> {
        let apply_ops = match self.op {
            Op::Command => self.command().ok().filter(|command| command.name == b"applyOps"),
            _ => None,
        };
        let itself = if apply_ops.is_none() { Some(self) } else { None };

        let array = apply_ops.and_then(|command| command.array());
        let elements = array.into_iter().flat_map(raw::elements);
        let inner = elements.map_while(|element| Entry::read(element.ok()?.document()?).ok());
        itself.into_iter().chain(inner)
    }

    /// The name of a command: the first field of `o`.
    pub fn command(&self) -> Result<Element<'a>, BsonError> {
        raw::elements(self.o).next().ok_or(BsonError::NoField("o"))?
    }
}

impl Batch {
    fn of(number: Option<i64>) -> Batch {
        match number {
            Some(0) => Batch::Unmarked,
            Some(1) => Batch::Separate,
            Some(2) => Batch::Atomic,
            other => Batch::Unknown(other.unwrap_or(-1)),
        }
    }
}

impl<'a> Op<'a> {
    fn of(text: Option<&'a [u8]>) -> Op<'a> {
        match text {
            Some(b"i") => Op::Insert,
            Some(b"u") => Op::Update,
            Some(b"d") => Op::Delete,
            Some(b"c") => Op::Command,
            Some(b"n") => Op::Noop,
            Some(b"ci" | b"cu" | b"cd" | b"km" | b"cmk") => Op::Storage,
            other => Op::Unknown(other.unwrap_or_default()),
        }
    }
}

/// Reads only the optime of an entry. An entry without a term (protocol version 0) has -1.
pub fn position(entry: &[u8]) -> Result<Optime, BsonError> {
    let mut ts = None;
    let mut term = None;
    for field in raw::elements(entry) {
        let field = field?;
        match field.name {
            b"ts" => ts = field.timestamp(),
            b"t" => term = field.number(),
            _ => continue,
        }
        if let (Some(ts), Some(term)) = (ts, term) {
            return Ok(Optime::new(Ts(ts), term));
        }
    }
    Ok(Optime::new(Ts(ts.ok_or(BsonError::NoField("ts"))?), -1))
}
