//! Sends the matching documents of one collection as BSON. Each batch has a token with which another request continues,
//! so the daemon keeps nothing for a reader that pauses.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_model::Namespace;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::source::Rows;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{PastLine, ScanRequest};
use headwater_query::Filter;

use super::dataset::{Dataset, Part, ScanPosition};
use super::errors::namespace;
use super::lines::Lines;
use super::resumable::{Resumable, named_keys};

/// Matches are sent after this many bytes were examined: a few blocks, so that rare matches do not wait for others.
const BATCH_BYTES: usize = 256 << 10;

/// A valid request, and its progress.
pub struct Scan {
    namespace: Namespace,
    filter: Filter,
    limit: u64,
    only_counts: bool,
    /// The last document that was examined.
    position: Option<ScanPosition>,
    found: u64,
    batch: Vec<u8>,
    /// The bytes that were examined for the batch.
    examined: usize,
}

impl Scan {
    /// Checks a request before anything is read.
    pub fn new(request: &ScanRequest) -> Result<Scan, RequestError> {
        let selection = BASE64_STANDARD.decode(&request.selection);
        let selection =
            selection.map_err(|error| RequestError::invalid(format!("the selection is not base64: {error}")))?;
        let parse_token =
            |token| position_of(token).ok_or_else(|| RequestError::invalid("resume_after is not a valid batch token"));

        Ok(Scan {
            namespace: namespace(&request.namespace)?,
            filter: Filter::of_selection(&selection).map_err(RequestError::invalid)?,
            limit: request.limit.unwrap_or(u64::MAX),
            only_counts: request.count,
            position: request.resume_after.as_deref().map(parse_token).transpose()?,
            found: 0,
            batch: Vec::new(),
            examined: 0,
        })
    }

    async fn scan_in_key_order(&mut self, dataset: &Dataset, out: &Lines) -> Result<(), RequestError> {
        for range in self.filter.id_ranges() {
            let mut documents = dataset.in_order(&self.namespace, range, self.position.clone())?;
            while self.found < self.limit
                && let Some((position, document)) = documents.next().await?
            {
                self.examine(position, &document, out).await?;
            }
        }
        Ok(())
    }

    async fn scan_in_insertion_order(&mut self, part: &Part, out: &Lines) -> Result<(), RequestError> {
        let after = self.position.clone().map(|(key, _)| key.0);
        let mut rows = part.data.first_capped_rows(part.uuid, after);
        loop {
            let batch = rows.next_batch().await.map_err(RequestError::internal)?;
            if batch.is_empty() {
                return Ok(());
            }
            for row in batch {
                if self.found == self.limit {
                    return Ok(());
                }
                self.examine((DocumentKey(row.key), 0), &row.doc, out).await?;
            }
        }
    }

    async fn examine(&mut self, position: ScanPosition, document: &[u8], out: &Lines) -> Result<(), RequestError> {
        self.position = Some(position);
        self.examined += document.len();
        if self.filter.matches(document).map_err(RequestError::invalid)? {
            self.found += 1;
            if !self.only_counts {
                self.batch.extend_from_slice(document);
            }
        }

        if self.examined >= BATCH_BYTES {
            self.flush(out).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, out: &Lines) -> Result<(), RequestError> {
        self.examined = 0;
        if self.batch.is_empty() {
            return Ok(());
        }
        out.batch(std::mem::take(&mut self.batch), self.position.as_ref().map(token_of))
            .await
    }
}

impl Resumable for Scan {
    fn collections(&self) -> Namespaces {
        Namespaces::One(self.namespace.clone())
    }

    fn keys(&self, _: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>> {
        named_keys(&self.filter)
    }

    /// Sends the documents, and then their number.
    async fn resume(&mut self, dataset: &Dataset, out: &Lines) -> Result<(), RequestError> {
        let is_capped = dataset.require(&self.namespace).await?.is_capped();
        if self.only_counts && self.filter.is_empty() && self.position.is_none() {
            let size = dataset.size(&self.namespace).await?;
            if size.is_exact {
                return out.send(PastLine::Count(size.documents.min(self.limit))).await;
            }
        }

        match dataset.parts(&self.namespace) {
            [part] if is_capped => self.scan_in_insertion_order(part, out).await?,
            _ => self.scan_in_key_order(dataset, out).await?,
        }
        self.flush(out).await?;
        out.send(PastLine::Count(self.found)).await
    }
}

fn token_of((key, shard): &ScanPosition) -> String {
    format!("{shard}:{}", BASE64_STANDARD.encode(key.as_bytes()))
}

fn position_of(token: &str) -> Option<ScanPosition> {
    let (shard, key) = token.split_once(':')?;
    Some((
        DocumentKey(BASE64_STANDARD.decode(key).ok()?.into()),
        shard.parse().ok()?,
    ))
}
