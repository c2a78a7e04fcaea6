//! Migrations: a chunk is copied to the recipient, the config servers make the recipient its owner, and the donor deletes it.
//!
//! Before the owner changes, a majority of the recipient has the copy, and writes to the chunk are blocked. An earlier
//! election at either shard aborts the migration, and the copied documents are deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_model::Optime;
use rand::RngExt;
use tokio::time::Instant;

use super::cluster::{Cluster, send_cluster_time};
use super::operations::{Place, migrate};
use super::oplog::Count;
use super::set::{Mongo, lock};
use crate::trace;

/// A migration in progress.
pub struct Migration {
    chunk: usize,
    from: usize,
    to: usize,
    /// The terms of donor and recipient at the beginning.
    terms: (i64, i64),
    step: Step,
    begun: Instant,
    due: Instant,
}

#[derive(Clone, Copy)]
enum Step {
    /// Documents are copied, and again when they change.
    Copying,
    /// Writes to the chunk are blocked.
    Frozen,
    /// The recipient has the whole chunk at this count.
    Copied(Count),
    /// The config servers have recorded the new owner.
    Routed(Option<(Count, Optime)>),
}

/// The deletion of a chunk that a shard does not own.
pub struct Deletion {
    shard: usize,
    chunk: usize,
    due: Instant,
}

/// How long a migration may take until the owner changes.
const PATIENCE: Duration = Duration::from_secs(40);
/// Number of documents that are copied or deleted in one step.
const SOME: usize = 3;

fn there(bank: &Place, mongo: &Mongo, accounts: &BTreeSet<i64>) -> Vec<(i64, i64, Document)> {
    let all = mongo.oplog.documents(bank.uuid, mongo.oplog.count(), 0);
    let of_chunk = all.filter_map(|(record, document)| {
        let account = document
            .get_i64("_id")
            .ok()
            .filter(|account| accounts.contains(account))?;
        Some((account, record, document.clone()))
    });
    of_chunk.collect()
}

impl Cluster {
    fn accounts(&self, chunk: usize) -> BTreeSet<i64> {
        self.accounts_of(chunk).collect()
    }

    /// The chunk whose writes are blocked.
    pub(super) fn frozen(&self) -> Option<usize> {
        let migration = self.migration.as_ref()?;
        (!matches!(migration.step, Step::Copying)).then_some(migration.chunk)
    }

    pub(super) fn begin_migration(&mut self) {
        let chunk = self.rng.random_range(0..self.owners.len());
        let (from, to) = (self.owners[chunk], self.rng.random_range(0..self.shards.len()));
        let is_wanted = |deletion: &Deletion| (deletion.shard, deletion.chunk) == (to, chunk);
        if from == to || self.deletions.iter().any(is_wanted) {
            return;
        }
        trace::mark("source: migration");
        let term = |shard: usize| lock(&self.shards[shard]).term;
        self.migration = Some(Migration {
            chunk,
            from,
            to,
            terms: (term(from), term(to)),
            step: Step::Copying,
            begun: Instant::now(),
            due: Instant::now(),
        });
    }

    pub(super) fn carry_migration(&mut self) {
        let Some(mut migration) = self.migration.take_if(|migration| Instant::now() >= migration.due) else {
            return;
        };
        let term = |shard: usize| lock(&self.shards[shard]).term;
        let is_routed = matches!(migration.step, Step::Routed(Some(_)));
        let is_torn = (term(migration.from), term(migration.to)) != migration.terms;
        if !is_routed && (is_torn || migration.begun.elapsed() > PATIENCE) {
            trace::mark("source: migration given up");
            return self.delete_soon(migration.to, migration.chunk);
        }
        let next = match migration.step {
            Step::Copying => self.copy(&migration),
            Step::Frozen => self.copy_last(&migration),
            Step::Copied(count) => match lock(&self.shards[migration.to]).committed >= count {
                true => Step::Routed(None),
                false => migration.step,
            },
            Step::Routed(written) => match self.route(&migration, written) {
                Some(step) => step,
                None => return self.hand_over(&migration),
            },
        };
        migration.step = next;
        migration.due = Instant::now() + Duration::from_millis(self.rng.random_range(0..400));
        self.migration = Some(migration);
    }

    /// Copies up to `most` new and changed documents of the chunk to the recipient. Returns whether both shards now have the same.
    fn level(&self, migration: &Migration, most: usize) -> Option<bool> {
        let accounts = self.accounts(migration.chunk);
        let wanted = there(&self.bank, &lock(&self.shards[migration.from]), &accounts);
        send_cluster_time(&self.shards[migration.from], &self.shards[migration.to]);
        let mut recipient = lock(&self.shards[migration.to]);
        if !recipient.is_writable() {
            return None;
        }
        let found = there(&self.bank, &recipient, &accounts);
        let mut left = most;
        for (account, _, document) in wanted {
            let known = found.iter().find(|(other, ..)| *other == account);
            let operation = match known {
                Some((_, _, known)) if *known == document => continue,
                Some((_, record, _)) => self.bank.replace(*record, document),
                None => self.bank.insert(&mut recipient, document),
            };
            if left == 0 {
                return Some(false);
            }
            left -= 1;
            migrate(&mut recipient, operation);
        }
        Some(true)
    }

    fn copy(&mut self, migration: &Migration) -> Step {
        match self.level(migration, SOME) {
            Some(true) if self.rng.random_ratio(1, 3) => Step::Frozen,
            _ => Step::Copying,
        }
    }

    /// Copies the last changes, once no transaction uses the chunk and a majority of the donor has all of it.
    fn copy_last(&mut self, migration: &Migration) -> Step {
        let (busy, accounts) = (self.busy(), self.accounts(migration.chunk));
        let is_durable = {
            let donor = lock(&self.shards[migration.from]);
            donor.committed >= donor.oplog.count()
        };
        if !busy.is_disjoint(&accounts) || !is_durable || self.level(migration, usize::MAX) != Some(true) {
            return Step::Frozen;
        }
        Step::Copied(lock(&self.shards[migration.to]).oplog.count())
    }

    /// Records the new owner at the config servers. Returns `None` once a majority of them has it.
    fn route(&mut self, migration: &Migration, written: Option<(Count, Optime)>) -> Option<Step> {
        send_cluster_time(&self.shards[migration.from], &self.config);
        send_cluster_time(&self.shards[migration.to], &self.config);
        let mut config = lock(&self.config);
        match written.and_then(|written| config.is_durable(written)) {
            Some(true) => return None,
            Some(false) => return Some(migration.step),
            None if !config.is_writable() => return Some(migration.step),
            None => {}
        }
        let Some((record, _)) = self.routing.find(&config, &Bson::Int64(migration.chunk as i64)) else {
            return Some(migration.step);
        };
        let row = self.row(migration.chunk, &format!("sh{}", migration.to));
        let (mut operation, effect) = self.routing.replace(record, row);
        operation.insert("b", false);
        let entry = doc! { "op": "c", "ns": "admin.$cmd", "o": { "applyOps": [operation] } };
        let count = config.write(entry, vec![effect]);
        Some(Step::Routed(Some((count, config.oplog.position(count)))))
    }

    fn hand_over(&mut self, migration: &Migration) {
        trace::mark("source: chunk has a new owner");
        self.owners[migration.chunk] = migration.to;
        send_cluster_time(&self.config, &self.shards[migration.from]);
        send_cluster_time(&self.config, &self.shards[migration.to]);
        self.delete_soon(migration.from, migration.chunk);
    }

    fn delete_soon(&mut self, shard: usize, chunk: usize) {
        let due = Instant::now() + Duration::from_millis(self.rng.random_range(0..8000));
        self.deletions.push(Deletion { shard, chunk, due });
    }

    /// Shards delete chunks that they do not own, a few documents at a time, until a majority has none of them.
    pub(super) fn carry_deletions(&mut self) {
        let mut all = std::mem::take(&mut self.deletions);
        all.retain_mut(|deletion| {
            let mut mongo = lock(&self.shards[deletion.shard]);
            if Instant::now() < deletion.due || !mongo.is_writable() {
                return true;
            }
            let left = there(&self.bank, &mongo, &self.accounts(deletion.chunk));
            for (_, record, document) in left.iter().take(SOME) {
                let deleted = self.bank.delete(*record, document);
                migrate(&mut mongo, deleted);
            }
            deletion.due = Instant::now() + Duration::from_millis(self.rng.random_range(0..600));
            !left.is_empty() || mongo.committed < mongo.oplog.count()
        });
        self.deletions = all;
    }
}
