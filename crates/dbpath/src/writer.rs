//! Turns a stream into directories.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Scope;

use bson::RawDocumentBuf;
use headwater_model::Parallelism;

use crate::claim::Claim;
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::pipeline::Pipeline;
use crate::pool::Pool;
use crate::report::{Watch, Written};
use crate::stream::{Batch, Directory, Frame, Reader};
use crate::subdirectories::Subdirectories;
use crate::table::Compressor;
use crate::versions::servers_for;

/// The choices in which the members of a replica set may differ.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// For collections that name none.
    pub compressor: Compressor,
    /// The size of the oplog of a member.
    pub oplog_bytes: u64,
    /// Where the tables lie.
    pub subdirectories: Subdirectories,
    /// Whether the caller has the remaining indexes built before any member starts. All members must agree on this one.
    pub builds_indexes: bool,
    /// The cores of the writer. The files do not depend on them.
    pub parallelism: Parallelism,
}

/// What all tables of a directory share.
pub(crate) struct DirectoryContext<'a> {
    pub directory: Directory,
    pub claim: &'a Claim,
    pub options: Options,
    pub watch: &'a Watch,
    pub pool: &'a Pool,
    idents: AtomicU64,
}

impl DirectoryContext<'_> {
    /// A new name for a table. A server ends its own names with another number than those that it finds.
    pub fn ident(&self, kind: &str, definition: &Definition) -> String {
        let number = self.idents.fetch_add(1, Ordering::Relaxed);
        let prefix = self.options.subdirectories.prefix(&definition.namespace.db, kind);
        format!("{prefix}{number}-{}", self.directory.ts().0)
    }
}

/// Writes each directory of a stream into the claim with its [name](Directory::name). The caller commits the claims.
pub fn write(
    mut reader: Reader<'_>,
    claims: &BTreeMap<String, Claim>,
    options: Options,
    watch: &Watch,
) -> Result<Vec<Written>> {
    const UNEXPECTED: Error = Error::Stream("has other directories than were requested");
    let mut unused: BTreeMap<&str, &Claim> = claims.iter().map(|(name, claim)| (name.as_str(), claim)).collect();
    let mut written = Vec::new();
    let pool = Pool::new(options.parallelism)?;

    let mut frame = reader.frame()?;
    while let Frame::Directory(directory) = frame {
        let context = DirectoryContext {
            claim: unused.remove(directory.name()).ok_or(UNEXPECTED)?,
            directory,
            options,
            watch,
            pool: &pool,
            idents: AtomicU64::new(0),
        };
        let (report, next) = std::thread::scope(|scope| write_directory(scope, &context, &mut reader))?;
        written.push(report);
        frame = next;
    }

    if frame == Frame::End && unused.is_empty() {
        Ok(written)
    } else {
        Err(UNEXPECTED)
    }
}

/// Writes the collections of one directory. Returns its report, and the first frame that does not belong to it.
fn write_directory<'scope, 'env>(
    scope: &'scope Scope<'scope, 'env>,
    context: &'env DirectoryContext<'env>,
    reader: &mut Reader<'_>,
) -> Result<(Written, Frame)> {
    let servers = servers_for(&context.directory.compatibility)?;
    let mut pipeline = Pipeline::begin(scope, context)?;

    let mut frame = reader.frame()?;
    while let Frame::Collection(definition) = frame {
        let mut following = None;
        let batches = std::iter::from_fn(|| match reader.frame() {
            Ok(Frame::Documents(batch)) => Some(Ok(batch)),
            Ok(other) => {
                following = Some(other);
                None
            }
            Err(error) => Some(Err(error)),
        });
        pipeline.add(definition, batches)?;
        frame = following.ok_or(Error::Cancelled)?;
    }

    if let Some(seed) = &context.directory.seed {
        let content = reader.take_digest();
        let builds = std::mem::take(&mut pipeline.catalog()?.builds);
        let collections = seed.collections(
            context.directory.ts(),
            context.directory.term,
            &content,
            builds,
            context.options.oplog_bytes,
        );
        for (definition, rows) in collections {
            let batch = Batch {
                documents: rows.len() as u32,
                bytes: rows.into_iter().flat_map(RawDocumentBuf::into_bytes).collect(),
            };
            pipeline.add(definition, std::iter::once(Ok(batch)))?;
        }
    }

    let written = Written {
        path: context.claim.path().to_owned(),
        replica_set: context.directory.seed.clone(),
        servers,
        ..pipeline.into_catalog()?.finish()?
    };
    Ok((written, frame))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use bson::rawdoc;
    use headwater_model::limits;

    use super::*;
    use crate::stream::{self, Batcher};
    use crate::{Builder, Seed};

    /// Writes so many equal collections for a member of a replica set.
    fn written(copies: usize, change: impl Fn(&mut Definition), rows: &[RawDocumentBuf]) -> Result<Written> {
        let (written, _) = written_on(Parallelism::default(), copies, change, rows)?;
        Ok(written)
    }

    /// The same with the hash of each file.
    fn written_on(
        parallelism: Parallelism,
        copies: usize,
        change: impl Fn(&mut Definition),
        rows: &[RawDocumentBuf],
    ) -> Result<(Written, BTreeMap<OsString, blake3::Hash>)> {
        let seed = Seed {
            name: "rs".to_owned(),
            members: vec!["localhost:27017".to_owned()],
            is_config: false,
        };
        let mut frames = vec![stream::directory(&Directory {
            compatibility: "8.0".to_owned(),
            at: (1, 1),
            seed: Some(seed),
            term: 0,
            search_indexes: None,
        })?];
        for copy in 0..copies {
            let mut definition = Definition::generated("shop", &format!("c{copy}"), &[]);
            change(&mut definition);
            frames.push(stream::collection(&definition));
            let mut batcher = Batcher::default();
            frames.extend(rows.iter().filter_map(|row| batcher.push(row.as_bytes())));
            frames.extend(batcher.take());
        }
        frames.push(stream::end());
        let directory = tempfile::tempdir()?;
        let claims = [(
            "rs".to_owned(),
            Claim::take(directory.path(), crate::Unfinished::Reject)?,
        )]
        .into();
        let options = Options {
            oplog_bytes: 1 << 30,
            parallelism,
            ..Options::default()
        };
        let mut written = write(
            Reader::new(&mut frames.into_iter()),
            &claims,
            options,
            &Watch::default(),
        )?;

        let mut hashes = BTreeMap::new();
        for file in std::fs::read_dir(directory.path())? {
            let file = file?;
            hashes.insert(file.file_name(), blake3::hash(&std::fs::read(file.path())?));
        }
        Ok((written.remove(0), hashes))
    }

    #[test]
    fn the_files_are_the_same_on_any_number_of_cores() {
        let rows = Vec::from_iter((0..20_000).map(|n| rawdoc! { "_id": n, "a": n * 7919 % 1000, "b": [1, 2] }));
        let with_indexes = |definition: &mut Definition| {
            definition
                .indexes
                .push(rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a" });
            definition
                .indexes
                .push(rawdoc! { "v": 2, "key": { "b": "2d" }, "name": "b" });
        };

        let files_on = |cores| {
            written_on(Parallelism::new(cores, usize::MAX), 6, with_indexes, &rows)
                .unwrap()
                .1
        };
        let on_one = files_on(1);
        assert!(on_one.len() > 6 * 4);
        assert_eq!(files_on(16), on_one);
    }

    fn builders(copies: usize, index: RawDocumentBuf, rows: &[RawDocumentBuf]) -> Vec<Builder> {
        let written = written(copies, |definition| definition.indexes.push(index.clone()), rows).unwrap();
        written.unwritten_indexes.iter().map(|index| index.built_by).collect()
    }

    #[test]
    fn no_table_gets_equal_or_descending_keys() {
        let unique = rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a", "unique": true };
        let rows = [rawdoc! { "_id": 2, "a": [5, 5] }, rawdoc! { "_id": 1, "a": 5.0 }];
        assert_eq!(builders(1, unique.clone(), &rows[..1]), []);
        assert_eq!(builders(1, unique, &rows), [Builder::Nobody]);
        let twice = written(1, |_| {}, &[rawdoc! { "_id": 1 }, rawdoc! { "_id": 1.0 }]);
        assert!(twice.unwrap_err().to_string().contains("the same _id"));
        let clustered = written(1, |one| one.options = rawdoc! { "clusteredIndex": true }, &rows);
        assert!(clustered.unwrap_err().to_string().contains("shop.c0 cannot be written"));
    }

    #[test]
    fn a_filter_for_null_is_left_to_the_server_where_versions_disagree() {
        let filter = rawdoc! { "$or": [{ "b.c": { "$in": [3, null] } }] };
        let index = rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a", "partialFilterExpression": filter };
        assert_eq!(builders(1, index.clone(), &[rawdoc! { "_id": 1, "b": 5 }]), []);
        for row in [
            rawdoc! { "_id": 1, "b": [5] },
            rawdoc! { "_id": 1, "b": { "c": bson::RawBson::Undefined } },
        ] {
            assert_eq!(builders(1, index.clone(), &[row]), [Builder::Members]);
        }
    }

    #[test]
    fn an_index_that_only_a_server_computes_is_written_while_no_document_can_have_a_key() {
        let sphere = rawdoc! { "key": { "n": 1, "a.b": "2dsphere" }, "2dsphereIndexVersion": 3 };
        let text = |field: &str| rawdoc! { "key": { "_fts": "text", "_ftsx": 1 }, "weights": bson::RawDocumentBuf::try_from(&bson::doc! { field: 1 }).unwrap() };
        for (mut index, row, is_written) in [
            (sphere.clone(), rawdoc! { "n": 1, "a": { "c": 1 } }, true),
            (sphere.clone(), rawdoc! { "a": { "b": [1, 2] } }, false),
            (sphere, rawdoc! { "n": [1, 2] }, false),
            (
                rawdoc! { "key": { "a": "2dsphere" }, "2dsphereIndexVersion": 1 },
                rawdoc! {},
                false,
            ),
            (text("a"), rawdoc! { "b": "word" }, true),
            (text("a"), rawdoc! { "a": "word" }, false),
            (text("$**"), rawdoc! { "b": "word" }, false),
            (rawdoc! { "key": { "a.$**": 1 } }, rawdoc! { "b": 1 }, true),
            (rawdoc! { "key": { "a.$**": 1, "b": 1 } }, rawdoc! { "b": 1 }, false),
            (rawdoc! { "key": { "$**": 1 } }, rawdoc! { "b": 1 }, false),
            (
                rawdoc! { "key": { "$**": 1 }, "partialFilterExpression": { "b": 2 } },
                rawdoc! { "b": 1 },
                true,
            ),
        ] {
            index.append(bson::cstr!("v"), 2);
            assert_eq!(builders(1, index.clone(), &[]), [], "{index:?}");
            let mut row = row;
            row.append(bson::cstr!("_id"), 1);
            assert_eq!(builders(1, index.clone(), &[row]).is_empty(), is_written, "{index:?}");
        }
    }

    #[test]
    fn keys_beyond_the_limit_of_memory_are_left_to_the_server() {
        let index = rawdoc! { "v": 2, "key": { "a": 1, "b": 1 }, "name": "a" };
        let row = rawdoc! { "_id": 1, "a": "x".repeat(60_000), "b": (0..500_000).collect::<bson::RawArrayBuf>() };
        assert_eq!(builders(1, index, &[row]), [Builder::Members]);
    }

    #[test]
    fn a_command_builds_what_is_too_much_for_the_start_of_a_server() {
        let index = rawdoc! { "v": 2, "key": { "a": "2d" }, "name": "a" };
        let found = builders(
            limits::DBPATH_BUILDS_MAX + 1,
            index,
            &[rawdoc! { "_id": 1, "a": [1, 2] }],
        );
        assert_eq!(
            found[limits::DBPATH_BUILDS_MAX - 1..],
            [Builder::Members, Builder::Command]
        );
    }
}
