//! A budget of which each owner can hold only a share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The budget. An owner first waits for its own share and only then for the budget, so its backlog does not hold up the others.
pub struct Shares {
    all: Arc<Semaphore>,
    each: usize,
    owners: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// Units of the budget, released when dropped: the permit of the owner's share, and that of the whole budget.
pub type Share = [OwnedSemaphorePermit; 2];

impl Shares {
    /// A budget of `all` units, of which one owner can hold `each`.
    pub fn new(all: usize, each: usize) -> Shares {
        Shares {
            all: Arc::new(Semaphore::new(all)),
            each,
            owners: Mutex::default(),
        }
    }

    /// Waits for `units`, which must fit into a share.
    pub async fn take(&self, owner: &str, units: u32) -> Result<Share, AcquireError> {
        let own = self.semaphore_of(owner).acquire_many_owned(units).await?;
        Ok([own, self.all.clone().acquire_many_owned(units).await?])
    }

    /// Takes one unit if it is free.
    pub fn try_take(&self, owner: &str) -> Option<Share> {
        let own = self.semaphore_of(owner).try_acquire_owned().ok()?;
        Some([own, self.all.clone().try_acquire_owned().ok()?])
    }

    fn semaphore_of(&self, owner: &str) -> Arc<Semaphore> {
        let mut owners = self.owners.lock();
        owners.get(owner).and_then(Weak::upgrade).unwrap_or_else(|| {
            owners.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.each));
            owners.insert(owner.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_gets_its_share_of_what_is_left_and_is_then_forgotten() {
        let shares = Shares::new(6, 4);
        let take_all = |owner| Vec::from_iter(std::iter::from_fn(|| shares.try_take(owner)));
        assert_eq!(["a", "b", "c"].map(take_all).map(|held| held.len()), [4, 2, 0]);
        assert_eq!(take_all("d").len(), 4);
        assert_eq!(shares.owners.lock().len(), 1);
    }
}
