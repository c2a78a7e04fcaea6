//! Copies the collections that have entered the backup, by a rename, another filter or a new privilege.
//!
//! One page is in memory at a time; the head stores the others like any changes. A copy counts only once it is whole, so after
//! a failover it begins again.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::head_requests::RepairKind;
use headwater_daemon_context::work::WorkError;
use headwater_head::head::NextPage;
use headwater_head::{Collection, Head, Repair};
use headwater_model::{CollectionUuid, Ts};
use headwater_oplog::raw;
use headwater_protocol::comparison::{ComparedMember, Wanted, is_page_full};
use tokio::time::Instant;

use super::comparer::CORRECTIONS_WAIT;
use super::ranges::{ComparedCollection, id_document};
use super::sides::{Reach, Sides};
use super::{FAILURE_PAUSE, FAILURES_MAX};

/// Copies every collection that the head lacks. Returns whether there were any.
pub(crate) async fn copy_all(set: &Arc<ReplicaSetContext>, reach: &Reach) -> Result<bool, WorkError> {
    let sides = Sides::open(set, reach).await?;
    let report = set.live_status.last_report();
    let uncopied = move |head: &Head, _: &Repair| {
        let expected = head
            .uncopied(head.filter())
            .filter(|collection| report.is_expected(collection.namespace()));
        Vec::from_iter(expected.map(Collection::uuid))
    };
    let all = sides.read_head(uncopied).await?;

    // A transaction that was prepared before a collection entered the backup is stored without its changes to that collection.
    // The copy must contain those changes, so it waits for the transaction to end.
    sides.await_prepared().await?;

    let mut published = Instant::now();
    let mut has_unpublished = false;
    let mut outcome = Ok(!all.is_empty());
    for uuid in &all {
        match copy(&sides, *uuid).await {
            Ok(()) => has_unpublished = true,
            // If head and agent still work, the failure concerns only this collection, which the agent may not be allowed to
            // read. It must not keep the others out.
            Err(error)
                if sides.await_position(Ts::ZERO).await.is_ok() && set.live_status.last_report().is_streamed() =>
            {
                outcome = Err(error)
            }
            Err(error) => return Err(error),
        }

        if has_unpublished && (all.last() == Some(uuid) || published.elapsed() >= CORRECTIONS_WAIT) {
            with_retries(async || sides.publish_additions(RepairKind::Copy).await).await?;
            published = Instant::now();
            has_unpublished = false;
        }
    }
    outcome
}

async fn copy(sides: &Sides, uuid: CollectionUuid) -> Result<(), WorkError> {
    sides
        .change_head(Ts::ZERO, move |head, repair| head.begin_copy(repair, uuid))
        .await?;

    let mut next = NextPage::After(None);
    while let NextPage::After(last) = next {
        let after = last.map(|last| hex::encode(id_document(&last)));
        next = with_retries(async || copy_page(sides, uuid, after.clone()).await).await?;
    }
    Ok(())
}

/// Repeats a step, so that an election or a long checkpoint does not cost the pages that are there.
async fn with_retries<T>(step: impl AsyncFn() -> Result<T, WorkError>) -> Result<T, WorkError> {
    for _ in 0..FAILURES_MAX {
        match step().await {
            Err(WorkError::Retry(reason)) => {
                tracing::info!("the copy of a collection is interrupted, and continues: {reason}")
            }
            ended => return ended,
        }
        tokio::time::sleep(FAILURE_PAUSE).await;
    }
    step().await
}

/// Copies the next documents of a collection into the head. `after` is the last `_id` of the previous page, in hexadecimal.
async fn copy_page(sides: &Sides, uuid: CollectionUuid, after: Option<String>) -> Result<NextPage, WorkError> {
    let begin = move |head: &Head, repair: &Repair| {
        let collection = head.begin_page(repair, uuid)?;
        Some((
            head.applied().ts,
            ComparedCollection::of(head, collection),
            collection.is_capped(),
        ))
    };
    let Some((at, collection, is_capped)) = sides.read_head(begin).await? else {
        return Ok(NextPage::None);
    };
    if after.is_none() {
        tracing::info!(collection = %collection.namespace, "copying a collection that has entered the backup");
    }

    let read = collection.read_request(Wanted::Page { after, is_capped });
    let Some(answer) = sides.read_source(ComparedMember::Secondary, at, read).await? else {
        return Ok(NextPage::None);
    };

    let bytes = answer.documents.iter().map(|document| document.len() as u64).sum();
    // Servers reject the greatest value as a lower bound.
    let is_greatest =
        |document: &[u8]| !is_capped && raw::id_of(document).is_ok_and(|id| id.kind == raw::kind::MAX_KEY);
    let is_last =
        !is_page_full(answer.digest.documents, bytes) || answer.documents.last().is_none_or(|last| is_greatest(last));

    let at_least = if is_capped { answer.until } else { Ts::ZERO };
    let end = move |head: &mut Head, repair: &Repair| head.end_page(repair, answer.documents, is_last);
    Ok(sides.change_head(at_least, end).await??)
}
