//! Repeats work whose image has expired. The control state keeps an image only for a restore that is ordered, so retention
//! may remove it from under a plan or a read of the past.

use std::collections::BTreeSet;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{State, retention};
use headwater_model::ReplicaSetId;
use headwater_protocol::error::{RequestError, RequestErrorKind};

/// How often a plan or a read of the past is attempted if its image expires during every attempt.
const ATTEMPTS_AFTER_EXPIRY: usize = 10;

/// Runs `attempt` again after [`RequestErrorKind::ImageExpired`]. It never returns that kind, so nested calls do not multiply.
pub async fn retry_if_expired<T, F>(attempt: impl Fn() -> F) -> Result<T, RequestError>
where
    F: Future<Output = Result<T, RequestError>>,
{
    let mut attempts = 0;
    loop {
        let cause = match attempt().await {
            Err(error) if error.kind == RequestErrorKind::ImageExpired => error.message,
            outcome => return outcome,
        };

        attempts += 1;
        if attempts == ATTEMPTS_AFTER_EXPIRY {
            let message = format!("the backup changed during each of {attempts} attempts: {cause}");
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }
        tracing::info!(cause, "a request is planned again, and continues with another image");
    }
}

/// Turns `NotFound` into `ImageExpired` if one of these replica sets has released an image or oplog since `before`.
pub fn attribute_to_expiry<'a>(
    error: RequestError,
    before: &State,
    sets: impl IntoIterator<Item = &'a ReplicaSetContext>,
) -> RequestError {
    let explains_it = |set: &ReplicaSetContext| has_expired(before, &set.ctx.control.state(), &set.id);
    if error.kind == RequestErrorKind::NotFound && sets.into_iter().any(explains_it) {
        error.after_expiry()
    } else {
        error
    }
}

/// Whether a replica set has given up an image, or oplog behind one, between two states.
fn has_expired(before: &State, now: &State, set: &ReplicaSetId) -> bool {
    let stored = |state: &State| {
        let of_snapshots = state
            .snapshots_of(set)
            .filter_map(|(_, snapshot)| snapshot.image.as_ref());
        let of_head = state
            .replica_sets
            .get(set)
            .into_iter()
            .flat_map(|record| record.images());
        BTreeSet::from_iter(of_snapshots.chain(of_head).map(|image| {
            let floor = retention::oplog_floor(state, set, image.incarnation);
            let gaps = Vec::from_iter(retention::oplog_gaps(state, set, image.incarnation));
            (image.incarnation, image.name.clone(), floor, gaps)
        }))
    };
    !stored(before).is_subset(&stored(now))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn only_an_expired_image_is_a_reason_to_plan_again() {
        use RequestErrorKind::{Conflict, ImageExpired, NotFound, Unavailable};
        for (errors, expected, planned) in [
            (vec![ImageExpired; 2], Ok(()), 3),
            (vec![Conflict], Err(Conflict), 1),
            (vec![ImageExpired, NotFound], Err(NotFound), 2),
            (vec![ImageExpired; 100], Err(Unavailable), ATTEMPTS_AFTER_EXPIRY),
        ] {
            let attempts = Cell::new(0);
            let plan = || async {
                match errors.get(attempts.replace(attempts.get() + 1)) {
                    Some(kind) => Err(RequestError::new(*kind, "the cause")),
                    None => Ok(()),
                }
            };

            let outcome = retry_if_expired(|| retry_if_expired(plan)).await;
            let outcome = outcome.inspect_err(|error| assert!(error.message.ends_with("the cause")));
            assert_eq!(outcome.map_err(|error| error.kind), expected);
            assert_eq!(attempts.get(), planned);
        }
    }
}
