//! Compares an instant with the live database. Both sides are read in the order of `_id`, so memory does not grow with
//! the data. The oplog is not used: the answer is right while the backup is stopped, too.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use headwater_head::live::is_users;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::PastLine;
use headwater_query::KeyRange;

use super::dataset::Dataset;
use super::diff::{Checkpoint, Difference, Progress, Report, choose_collections};
use super::lines::Lines;
use super::live::LiveDatabase;
use super::meter::Meter;

/// Sends a line for each collection of users that differs, after its documents if `show` is set. After an error of the stores it
/// can be called again with another dataset of the same instant.
pub async fn run(
    names: &Namespaces,
    from: &Dataset,
    live: &LiveDatabase,
    show: bool,
    meter: &Meter,
    progress: &mut Progress,
    out: &Lines,
) -> Result<(), RequestError> {
    let listed = live.collections(names).await?;
    let (mut chosen, omission_remark) = choose_collections(
        names,
        from.names().filter(|name| is_users(name)).chain(listed.keys()),
        &[from],
    )?;
    if let Some(checkpoint) = &progress.0 {
        chosen.retain(|name| **name >= checkpoint.name);
    } else {
        out.send(PastLine::From(from.at.into())).await?;
        for doubt in from.doubts.iter().chain(&from.remarks).chain(&omission_remark) {
            out.warn(doubt.clone()).await?;
        }
    }

    for name in chosen {
        let (definition, documents) = match listed.get(name) {
            Some(found) => (
                Some(live.comparable_definition(found).await?),
                live.documents(found, meter).await?,
            ),
            None => (None, stream::empty().boxed()),
        };
        let stored = stream::try_unfold(from.in_order(name, KeyRange::ALL, None)?, |mut scan| async move {
            Ok(scan.next().await?.map(|(_, document)| (document, scan)))
        });

        let mut report = Report::new(name, from, definition, show, out);
        let mut resumed_after = None;
        if let Some(checkpoint) = progress.0.take_if(|checkpoint| checkpoint.name == *name) {
            resumed_after = checkpoint.last_key;
            report.summary = checkpoint.summary;
        }

        let mut last = resumed_after.clone();
        let comparison = async {
            let mut before = Side::new(stored.boxed()).await?;
            let mut after = Side::new(documents).await?;
            while let Some(key) = lowest_key(&before, &after) {
                let differences = Difference::between(&key, before.take(&key).await?, after.take(&key).await?);
                let was_reported = resumed_after.as_ref().is_some_and(|reported| key <= *reported);
                if was_reported {
                    continue;
                }
                for difference in differences {
                    report.add(&difference).await?;
                }
                last = Some(key);
            }
            Ok::<(), RequestError>(())
        };
        if let Err(error) = comparison.await {
            progress.0 = Some(Checkpoint {
                name: name.clone(),
                last_key: last,
                summary: report.summary,
            });
            return Err(error);
        }
        report.finish().await?;
    }
    Ok(())
}

fn lowest_key(before: &Side<'_>, after: &Side<'_>) -> Option<DocumentKey> {
    before.next.iter().chain(&after.next).map(|(key, _)| key).min().cloned()
}

/// Documents in the order of their keys, with the next one read ahead.
struct Side<'a> {
    documents: BoxStream<'a, Result<Bytes, RequestError>>,
    next: Option<(DocumentKey, Bytes)>,
}

impl<'a> Side<'a> {
    async fn new(documents: BoxStream<'a, Result<Bytes, RequestError>>) -> Result<Self, RequestError> {
        let mut side = Side { documents, next: None };
        side.advance().await?;
        Ok(side)
    }

    async fn advance(&mut self) -> Result<(), RequestError> {
        if let Some(document) = self.documents.try_next().await? {
            self.next = Some((
                DocumentKey::of_document(&document).map_err(RequestError::internal)?,
                document,
            ));
        }
        Ok(())
    }

    async fn take(&mut self, key: &DocumentKey) -> Result<Vec<Bytes>, RequestError> {
        let mut found = Vec::new();
        while let Some((_, document)) = self.next.take_if(|(next, _)| next == key) {
            found.push(document);
            self.advance().await?;
        }
        Ok(found)
    }
}
