//! Asks the server and the crate, and collects the differences.

use anyhow::{Context, Result, ensure};
use bson::{Document, RawDocumentBuf, doc};
use headwater_oplog::DocumentKey;
use headwater_query::{Collation, Filter, Projection, Sort, Sorted};
use headwater_tests::wire::Wire;
use headwater_tests::{Mongod, MongodSpec, TestEnvironment};

/// The server for collations. It has ICU 57.1 like all of MongoDB's own builds; conda-forge links 6.0 and 7.0 to a newer one.
pub const WITH_ICU_57: &str = "8.0";
const DB: &str = "filters";

/// The bytes of the documents, or why the question was refused.
type Answer = Result<Vec<Vec<u8>>, String>;

#[derive(PartialEq)]
pub enum Outcome {
    Answered {
        /// The answer is neither empty nor everything.
        is_selective: bool,
        /// The ranges of the filter leave out some documents.
        skips_keys: bool,
    },
    Refused,
    Different,
}

pub struct Oracle {
    mongod: Mongod,
    wire: Wire,
    /// The collection, in the order of its keys.
    documents: Vec<(DocumentKey, Vec<u8>)>,
    differences: Vec<String>,
}

impl Oracle {
    pub async fn of(env: &TestEnvironment, release: &str) -> Result<Oracle> {
        let mongod = env.mongod(MongodSpec::default().release(release)).await?;
        let wire = Wire::connect(&mongod.address()).await?;
        Ok(Oracle {
            mongod,
            wire,
            documents: Vec::new(),
            differences: Vec::new(),
        })
    }

    /// Replaces the documents.
    pub async fn load(&mut self, documents: Vec<Document>) -> Result<()> {
        self.wire
            .command(DB, &doc! { "delete": "c", "deletes": [{ "q": {}, "limit": 0 }] })
            .await?;
        self.wire
            .command(DB, &doc! { "insert": "c", "documents": documents })
            .await?;
        self.documents.clear();
        for document in self.ask_server(&doc! {}).await?.map_err(anyhow::Error::msg)? {
            self.documents.push((DocumentKey::of_document(&document)?, document));
        }
        self.documents.sort();
        Ok(())
    }

    /// Compares the answers byte by byte. A question has the fields of the `find` command.
    pub async fn compare(&mut self, question: &Document) -> Result<Outcome> {
        let mut skips_keys = false;
        let mut ours = self
            .ask_crate(question, &mut skips_keys)
            .map_err(|error| error.to_string());
        let mut theirs = self.ask_server(question).await?;
        if !question.contains_key("sort") {
            ours.iter_mut().chain(&mut theirs).for_each(|answer| answer.sort());
        }
        let difference = match (ours, theirs) {
            (Ok(ours), Ok(theirs)) if ours == theirs => {
                let is_selective = (1..self.documents.len()).contains(&ours.len());
                return Ok(Outcome::Answered {
                    is_selective,
                    skips_keys,
                });
            }
            (Err(_), Err(_)) => return Ok(Outcome::Refused),
            (Err(error), _) => format!("only the crate refuses: {error}"),
            (_, Err(error)) => format!("only the server refuses: {error}"),
            (Ok(ours), Ok(theirs)) => first_difference(&ours, &theirs),
        };
        self.differences.push(format!("{question}\n  {difference}"));
        Ok(Outcome::Different)
    }

    /// Whether the crate answers a question.
    pub fn is_answered(&self, question: &Document) -> bool {
        self.ask_crate(question, &mut false).is_ok()
    }

    /// Fails with the shortest differences, if there are any.
    pub fn finish(mut self) -> Result<()> {
        let (count, version) = (self.differences.len(), &self.mongod.spec().release);
        self.differences.sort_by_key(String::len);
        self.differences.truncate(25);
        ensure!(
            count == 0,
            "{count} answers differ from {version}:\n{}",
            self.differences.join("\n")
        );
        Ok(())
    }

    async fn ask_server(&mut self, question: &Document) -> Result<Answer> {
        // The hint makes the server evaluate every part: after a lookup by `_id` it would skip the sort. The limit
        // makes it sort before it projects: otherwise `{"a.b": 0}` removes what the sort `{"a.1.b": 1}` needs.
        let mut command = doc! { "find": "c", "hint": { "$natural": 1 }, "limit": 100_000, "batchSize": 100_000 };
        command.extend(question.clone());
        let reply = self.wire.ask_raw(DB, &command).await?;
        if reply.get_f64("ok")? == 0.0 {
            // The server may cut a character of the question that it quotes.
            let error = reply.get_str("errmsg").unwrap_or("a message that is not UTF-8");
            return Ok(Err(error.to_owned()));
        }
        let mut documents = Vec::new();
        for document in reply.get_document("cursor")?.get_array("firstBatch")? {
            documents.push(
                document?
                    .as_document()
                    .context("a result is no document")?
                    .as_bytes()
                    .to_vec(),
            );
        }
        Ok(Ok(documents))
    }

    /// Also checks the two shortcuts that a reader takes: the ranges of keys, and the order by `_id`.
    fn ask_crate(&self, question: &Document, skips_keys: &mut bool) -> Result<Vec<Vec<u8>>> {
        let part = |name| raw(question.get_document(name).unwrap_or(&Document::new()));
        let collation = Collation::parse(&part("collation")?)?;
        let version = xtask::mongod::version(&self.mongod.spec().release)?;
        let context = headwater_query::Context::new(&collation).with_version(version);
        let filter = Filter::parse_in(&part("filter")?, &context)?;
        let projection = Projection::parse_in(&part("projection")?, &context)?;
        let sort = Sort::parse(&part("sort")?, &collation)?;
        let ranges = filter.id_ranges();
        assert!(
            ranges.is_sorted_by(|one, next| one.to.is_some() && one.to < next.from),
            "{question}: {ranges:?}"
        );
        let limit = question.get_i32("limit").map_or(u64::MAX, |limit| limit as u64);
        let (mut by_id, mut sorted) = (Vec::new(), Sorted::new(limit));
        for (key, document) in &self.documents {
            let is_in_range = ranges.iter().any(|range| range.contains(key));
            *skips_keys |= !is_in_range;
            if filter.matches(document)? {
                assert!(is_in_range, "{question}: {key:?} is not in {ranges:?}");
                let projected = projection.apply(document)?;
                sorted.add(sort.key(document)?, &projected);
                by_id.push(projected);
            }
        }
        let found: Vec<_> = std::iter::from_fn(|| sorted.pop().transpose()).collect::<Result<_, _>>()?;
        assert!(
            !sort.is_by_id() || by_id.starts_with(&found),
            "{question} is not sorted by _id"
        );
        Ok(found)
    }
}

pub fn raw(document: &Document) -> Result<RawDocumentBuf> {
    Ok(RawDocumentBuf::try_from(document)?)
}

fn first_difference(ours: &[Vec<u8>], theirs: &[Vec<u8>]) -> String {
    let mut pair = [(ours, theirs), (theirs, ours)].map(|(one, other)| one.iter().find(|each| !other.contains(each)));
    if pair == [None, None] {
        let at = ours.iter().zip(theirs).take_while(|(one, other)| one == other).count();
        pair = [ours.get(at), theirs.get(at)];
    }
    let [ours, theirs] = pair.map(|bytes| {
        let document = bytes.and_then(|bytes| Document::from_reader(&bytes[..]).ok());
        document.map_or("nothing".to_owned(), |document| document.to_string())
    });
    format!("the crate has {ours}\n  the server has {theirs}")
}
