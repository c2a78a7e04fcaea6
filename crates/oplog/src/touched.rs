//! The documents that oplog entries touch, for the key index of the stored oplog. A replay of one document may leave out
//! every entry that touches neither its key nor [`EVERY_DOCUMENT`].
//!
//! The results are stored. A change that makes an entry touch more needs a new version of the segment format.

use headwater_model::Namespace;

use crate::entry::{Batch, Entry, Op};
use crate::filter::omission;
use crate::key::DocumentKey;
use crate::raw;

/// The key of entries that every replay needs: commands, parts of transactions that take several entries, changes of
/// documents that define something, and whatever is unknown or damaged. No document has an empty key.
pub const EVERY_DOCUMENT: &[u8] = b"";

/// Calls `found` with each key that these entries touch, in any collection. The entries are raw BSON back to back.
pub fn keys(mut entries: &[u8], found: &mut dyn FnMut(&[u8])) {
    let mut key = Vec::new();
    while !entries.is_empty() {
        let Ok((entry, rest)) = raw::split_document(entries) else {
            return found(EVERY_DOCUMENT);
        };
        if report_entry_keys(entry, &mut key, found).is_none() {
            found(EVERY_DOCUMENT);
        }
        entries = rest;
    }
}

/// Reports the keys of one entry, with `key` as a buffer. Returns `None` if the entry does more than change documents of users.
fn report_entry_keys(entry: &[u8], key: &mut Vec<u8>, found: &mut dyn FnMut(&[u8])) -> Option<()> {
    let entry = Entry::read(entry).ok().filter(|entry| entry.filter.is_none())?;
    if entry.op != Op::Command {
        return report_operation_keys(&entry, key, found);
    }

    let command = entry.command().ok()?;
    // A part of a chain has `partialTxn`, `prepare` or `count` beside its operations.
    let stands_alone = raw::elements(entry.o).count() == 1 && !matches!(entry.batch, Batch::Unknown(_));
    if command.name != b"applyOps" || !stands_alone {
        return None;
    }

    for element in raw::elements(command.array()?) {
        let operation = Entry::read(element.ok()?.document()?).ok()?;
        report_operation_keys(&operation, key, found)?;
    }
    Some(())
}

fn report_operation_keys(operation: &Entry<'_>, key: &mut Vec<u8>, found: &mut dyn FnMut(&[u8])) -> Option<()> {
    let with_id = match operation.op {
        // Accounts leave the backup by such an entry, without a new filter. A read that skipped it would show outdated ones.
        Op::Noop if omission(operation).is_some() && holds_definitions(operation.ns) => return None,
        Op::Noop | Op::Storage => return Some(()),
        Op::Command | Op::Unknown(_) => return None,
        _ if holds_definitions(operation.ns) => return None,
        Op::Insert | Op::Delete => operation.o,
        Op::Update => operation.o2?,
    };

    key.clear();
    DocumentKey::append(key, with_id).ok()?;
    found(key);
    Some(())
}

fn holds_definitions(name: &[u8]) -> bool {
    // This spares ordinary entries the allocations of a parsed name.
    let is_candidate = name.starts_with(b"admin.") || name.starts_with(b"config.") || name.ends_with(b".system.views");
    is_candidate && Namespace::parse(&String::from_utf8_lossy(name)).is_none_or(|name| name.holds_definitions())
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn touched(entries: &[u8]) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        keys(entries, &mut |key| all.push(key.to_vec()));
        all
    }

    #[test]
    fn an_entry_touches_its_documents_or_every_document() {
        let seven = DocumentKey::of_document(&doc! { "_id": 7 }.to_vec().unwrap()).unwrap();
        let (seven, every) = (seven.as_bytes(), EVERY_DOCUMENT);
        let write = |op: &str, ns: &str| doc! { "op": op, "ns": ns, "o": { "a": 1, "_id": 7.0 } };
        let command = |o: Document| doc! { "op": "c", "ns": "admin.$cmd", "o": o };
        let update = doc! { "op": "u", "ns": "d.c", "o": { "$v": 2 }, "o2": { "k": 1, "_id": 7_i64 } };
        for (entry, wanted) in [
            (write("i", "d.c"), vec![seven]),
            (write("d", "config.system.sessions"), vec![seven]),
            (write("n", ""), vec![]),
            (
                command(doc! { "applyOps": [&update, write("d", "d.e")] }),
                vec![seven, seven],
            ),
            (command(doc! { "applyOps": [&update], "prepare": true }), vec![every]),
            (command(doc! { "applyOps": [&update], "count": 2 }), vec![every]),
            (
                command(doc! { "applyOps": [command(doc! { "create": "c" })] }),
                vec![every],
            ),
            (command(doc! { "abortTransaction": 1 }), vec![every]),
            (write("i", "d.system.views"), vec![every]),
            (write("i", "admin.system.version"), vec![every]),
            (
                doc! { "op": "n", "ns": "admin.system.users", "ui": bson::Uuid::from_bytes([7; 16]), "o": { "omitted": true } },
                vec![every],
            ),
            (write("d", "config.chunks"), vec![every]),
            (write("new", "d.c"), vec![every]),
        ] {
            assert_eq!(touched(&entry.to_vec().unwrap()), wanted, "{entry}");
        }
        assert_eq!(touched(b"damaged"), [every]);
    }
}
