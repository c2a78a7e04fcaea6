//! Writes any amount of work in transactions that the target takes. Undo, rewind and followers all write through it.
//!
//! A server limits a transaction by its age and by the cache that it dirties. Both grow with the keys of its indexes, which no
//! client can foresee. So the size is learned: transactions grow while they commit quickly, and each abort halves them. Only the
//! failure of one that cannot be divided says something about its documents.

use std::time::Duration;

use headwater_model::limits::transactions::{self as limits, Bounds};
use parking_lot::Mutex;

use super::{ErrorClass, Target};

/// What became of one transaction.
pub enum Attempt {
    /// All work is done, so there was none.
    NothingLeft,
    /// It has written this many documents, in this time.
    #[expect(missing_docs, reason = "the variant says it")]
    Committed { documents: usize, took: Duration },
    /// It has written nothing, and its work is still waiting.
    Aborted(Abort),
}

/// A transaction that has not committed.
#[derive(Clone, Debug)]
pub struct Abort {
    /// How many documents it had.
    pub documents: usize,
    /// Whether a smaller transaction could have a part of them.
    pub is_divisible: bool,
    /// The class of its error.
    pub class: ErrorClass,
    /// Its error, for people.
    pub message: String,
}

/// Writes that wait for their transactions.
pub trait Work: Send {
    /// What ends the writing.
    type Error;

    /// Runs one transaction with the first waiting writes, as many as `size` allows.
    fn attempt(&mut self, size: Size) -> impl Future<Output = Result<Attempt, Self::Error>> + Send;

    /// Settles the writes of the last attempt, which will not be repeated.
    fn give_up(&mut self, abort: Abort) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// How much may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The documents of one transaction.
    pub documents: usize,
    /// The transactions that run at once.
    pub writers: usize,
}

/// Remembers what a target takes. Writers of one collection share it.
#[derive(Debug)]
pub struct TransactionWriter(Mutex<Sizing>);

impl TransactionWriter {
    /// A writer that begins with small transactions.
    pub fn new(bounds: Bounds) -> TransactionWriter {
        TransactionWriter(Mutex::new(Sizing::new(bounds)))
    }

    /// Writes all of `work`. The listener of `target` hears of repeated aborts.
    pub async fn write<W: Work>(&self, target: &Target, work: &mut W) -> Result<(), W::Error> {
        let mut patience = Patience::default();
        loop {
            let size = self.0.lock().size;
            match work.attempt(size).await? {
                Attempt::NothingLeft => return Ok(()),
                Attempt::Committed { documents, took } => {
                    self.0.lock().note_commit(documents, took);
                    if std::mem::take(&mut patience).is_held_up() {
                        target.report_obstacle(None);
                    }
                }
                Attempt::Aborted(abort) => {
                    self.0.lock().note_abort(size.documents, &abort);
                    let Some(pause) = patience.pause_after(&abort) else {
                        patience = Patience::default();
                        work.give_up(abort).await?;
                        continue;
                    };
                    if patience.is_held_up() {
                        target.report_obstacle(Some(&obstacle(&abort)));
                    }
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }
}

/// What repeated aborts mean, for people.
pub fn obstacle(abort: &Abort) -> String {
    let what = match abort.class {
        ErrorClass::Overloaded => "the target is overloaded",
        ErrorClass::Conflict | ErrorClass::Aborted | ErrorClass::TooLarge => "the target keeps aborting transactions",
        _ => "the target keeps failing transactions",
    };
    format!("{what}: {}", abort.message)
}

/// Chooses the size of the next transaction. Pure.
#[derive(Debug)]
struct Sizing {
    bounds: Bounds,
    size: Size,
    /// From this many documents on, transactions grow slowly: twice as many were aborted.
    cautious_from: usize,
    commits_since_abort: usize,
}

impl Sizing {
    fn new(bounds: Bounds) -> Sizing {
        Sizing {
            bounds,
            size: Size {
                documents: limits::FIRST_DOCUMENTS,
                writers: bounds.writers,
            },
            cautious_from: usize::MAX,
            commits_since_abort: 0,
        }
    }

    fn note_commit(&mut self, documents: usize, took: Duration) {
        self.commits_since_abort += 1;
        if self.commits_since_abort.is_multiple_of(limits::CAUTIOUS_COMMITS) {
            self.size.writers = self.bounds.writers.min(self.size.writers + 1);
        }

        let now = self.size.documents;
        let grown = if documents < now {
            // A transaction that was not full proves nothing about a larger one.
            now
        } else if now < self.cautious_from {
            self.cautious_from.min(2 * now)
        } else if self.commits_since_abort >= limits::CAUTIOUS_COMMITS {
            now + now.div_ceil(limits::CAUTIOUS_COMMITS)
        } else {
            now
        };

        // Smaller transactions would not shorten the wait for a distant majority.
        let least = if took < limits::NEAR_LIFETIME {
            limits::FIRST_DOCUMENTS
        } else {
            1
        };
        let fitting = if took > self.bounds.duration {
            least.max((documents as f64 * self.bounds.duration.div_duration_f64(took)) as usize)
        } else {
            self.bounds.documents
        };
        self.size.documents = grown.min(fitting);
    }

    fn note_abort(&mut self, allowed: usize, abort: &Abort) {
        // Writes that belong together can make a transaction larger than was allowed.
        let half = allowed.min(abort.documents).div_ceil(2);
        // Writers that run at once may all fail with one size, which halves it only once.
        self.size.documents = self.size.documents.min(half).max(1);

        // A search by halves that ends at one document has found another cause than the size.
        let may_be_too_much = match abort.class {
            ErrorClass::Aborted | ErrorClass::TooLarge | ErrorClass::Conflict => abort.is_divisible,
            _ => false,
        };
        if may_be_too_much {
            self.cautious_from = self.size.documents;
        } else if !abort.is_divisible {
            self.cautious_from = usize::MAX;
        }

        self.size.writers = self.size.writers.div_ceil(2);
        self.commits_since_abort = 0;
    }
}

/// Decides how long the aborts since the last commit are borne. Pure.
#[derive(Default)]
struct Patience {
    aborts: u32,
    /// The aborts that no smaller transaction could follow.
    repetitions: u32,
    waited: Duration,
}

impl Patience {
    /// The pause before the next attempt; `None` if there is to be none.
    fn pause_after(&mut self, abort: &Abort) -> Option<Duration> {
        self.aborts += u32::from(abort.class != ErrorClass::Content);
        self.repetitions += u32::from(!abort.is_divisible && abort.class != ErrorClass::Overloaded);
        if self.repetitions >= limits::ATTEMPTS || self.waited >= limits::OVERLOAD_WAITED_OUT {
            return None;
        }

        let pause = match abort.class {
            ErrorClass::Content => return abort.is_divisible.then_some(Duration::ZERO),
            ErrorClass::Conflict => limits::FIRST_PAUSE * self.repetitions,
            _ => limits::LONGEST_PAUSE.min(limits::FIRST_PAUSE * 2_u32.pow(self.aborts.min(16) - 1)),
        };
        self.waited += pause;
        Some(pause)
    }

    fn is_held_up(&self) -> bool {
        self.aborts >= limits::ABORTS_SHOWN_FROM
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(20);

    fn abort(documents: usize, class: ErrorClass) -> Abort {
        Abort {
            documents,
            is_divisible: documents > 1,
            class,
            message: String::new(),
        }
    }

    #[test]
    fn transactions_grow_only_while_they_are_full_and_quick() {
        for (size, documents, milliseconds, wanted) in [
            (1, 1, 900, 2),
            (100, 100, 0, 200),
            (100, 3, 0, 100),
            (800, 800, 50, 1000),
            (1000, 1000, 500, 500),
            (200, 200, 2000, 100),
            (100, 100, 25_000, 1),
        ] {
            let mut sizing = Sizing::new(limits::BESIDE_APPLICATIONS);
            sizing.size.documents = size;
            sizing.note_commit(documents, Duration::from_millis(milliseconds));
            assert_eq!(sizing.size.documents, wanted, "{size} {documents} {milliseconds}");
        }
    }

    #[test]
    fn little_is_sent_in_vain_whatever_a_target_takes() {
        for taken in [1, 2, 7, 99, 640, 3000] {
            let mut sizing = Sizing::new(limits::AT_A_STANDBY);
            let (mut written, mut in_vain, mut transactions) = (0, 0, 0);
            while written < 1000 * taken {
                let documents = sizing.size.documents;
                transactions += 1;
                if documents > taken {
                    sizing.note_abort(documents, &abort(documents, ErrorClass::TooLarge));
                    in_vain += documents;
                } else {
                    sizing.note_commit(documents, QUICK);
                    written += documents;
                }
            }
            assert!(in_vain < written / 3, "{taken}: {in_vain} of {written}");
            assert!(transactions < 2100, "{taken}: {transactions}");
        }
    }

    #[test]
    fn aborts_leave_one_writer_and_commits_bring_the_others_back() {
        let mut sizing = Sizing::new(limits::AT_A_STANDBY);
        for _ in 0..4 {
            sizing.note_abort(100, &abort(100, ErrorClass::Conflict));
        }
        assert_eq!((sizing.size.documents, sizing.size.writers), (50, 1));

        (0..100).for_each(|_| sizing.note_commit(1, QUICK));
        assert_eq!(sizing.size.writers, limits::AT_A_STANDBY.writers);
    }

    #[test]
    fn writes_that_belong_together_end_up_alone() {
        let mut sizing = Sizing::new(limits::BESIDE_APPLICATIONS);
        for _ in 0..7 {
            sizing.note_abort(sizing.size.documents, &abort(5000, ErrorClass::Content));
        }
        assert_eq!(sizing.size.documents, 1);
    }

    #[test]
    fn only_overload_is_waited_out_for_minutes() {
        let borne = |documents, class| {
            let mut patience = Patience::default();
            std::iter::from_fn(|| patience.pause_after(&abort(documents, class))).sum::<Duration>()
        };
        assert_eq!(borne(1, ErrorClass::Content), Duration::ZERO);
        assert!(borne(1, ErrorClass::Conflict) < Duration::from_secs(1));
        assert!(borne(1, ErrorClass::Unknown) < Duration::from_secs(10));
        assert!(borne(1, ErrorClass::Overloaded) >= limits::OVERLOAD_WAITED_OUT);
    }
}
