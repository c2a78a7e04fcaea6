//! The target of a follower. A [`Standby`] only reads; its claim gives a [`Claimed`], whose writes pass the `fence`.
//!
//! The collection `headwater_follow.DEPLOYMENT` has these documents:
//!
//! | `_id` | content |
//! |---|---|
//! | `mark` | the [`Mark`] as JSON; beside it `at`, `to` and `readAt` as timestamps, for readers |
//! | `db.collection` | an [`Owned`] as JSON |
//! | `cursor` | the progress of the open load as JSON |
//! | `fence-N` | the claim, once for each writer |

mod claimed;
mod commands;
mod failure;
mod fence;

use std::collections::BTreeMap;
use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_host::Host;
use headwater_model::limits::steps::WRITERS;
use headwater_model::{DeploymentName, Namespace};
use headwater_restore::load::features::Features;
use headwater_restore::load::target::{MAJORITY_WITHIN, TargetInfo, code, error_code, majority};
use headwater_restore::load::{Cursor, OnBlocked, Target};
use serde::de::DeserializeOwned;

use crate::error::FollowError;
use crate::mark::{Claim, Mark};
use crate::owned::Owned;
use commands::{CURSOR, JSON, MARK};
use failure::error_of;
use fence::Fence;

pub(crate) use claimed::{Claimed, Found, Listing};
pub(crate) use commands::{Batch, Update};
pub(crate) use failure::Verdict;

/// A claim races with the writes of an owner that is still running.
const CLAIM_ATTEMPTS: u32 = 20;
const CLAIM_PAUSE: Duration = Duration::from_millis(50);

/// A connection to a server that follows a deployment, or is meant to.
pub struct Standby {
    target: Target,
    about: TargetInfo,
    /// The collection of the mark.
    marks: Namespace,
}

/// What is stored at a target.
pub(crate) struct Ledger {
    pub mark: Mark,
    pub owned: BTreeMap<Namespace, Owned>,
    pub cursor: Cursor,
}

fn app_name(marks: &Namespace) -> String {
    format!("headwater follow {}", marks.coll)
}

impl Standby {
    /// Connects, and asks the server about itself.
    pub async fn connect(host: &Host, deployment: &DeploymentName, uri: &str) -> Result<Standby, FollowError> {
        let marks = Namespace::new(Namespace::FOLLOWER_DATABASE, deployment.as_str());
        let target = Target::named(deployment, uri, 2 * WRITERS as u32, app_name(&marks)).await;
        // The plan has checked the string, so this is a failure of DNS or of a certificate file.
        let target = target
            .map_err(|error| FollowError::Interrupted(error.to_string()))?
            .on(host);
        let about = target.about().await?;
        Ok(Standby { target, about, marks })
    }

    /// A connection that is only read, and that fails within seconds if the target does not answer.
    pub(crate) async fn inspect(host: &Host, deployment: &DeploymentName, uri: &str) -> Result<Standby, FollowError> {
        let marks = Namespace::new(Namespace::FOLLOWER_DATABASE, deployment.as_str());
        let target = Target::connect_to_inspect(deployment, uri).await?.on(host);
        let about = target.about().await?;
        Ok(Standby { target, about, marks })
    }

    /// The connection, for finding out which server it reaches.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Calls `on_blocked` with whatever holds its writes up.
    pub(crate) fn with_listener(self, on_blocked: OnBlocked) -> Standby {
        let target = self.target.with_listener(on_blocked);
        Standby { target, ..self }
    }

    /// Fails if the server cannot be the target of a follower.
    pub async fn check(&self, blocks_writes: bool) -> Result<(), FollowError> {
        let why = if self.about.sharded {
            "it is a mongos, and a standby must be a replica set; name one, or omit --follow to restore into this cluster \
             once"
        } else if !self.about.in_a_set {
            "it is no replica set, and a follower needs transactions; start it with --replSet, which also works \
             with one member"
        } else if blocks_writes && !Features::of(&self.about).guards_writes() {
            "--block-writes needs MongoDB 6.0 or newer; upgrade the target, or omit the option"
        } else if blocks_writes && !self.may_block_writes().await? {
            "--block-writes would block the follower too; switch access control on and log in with the role \
             restore or root, or omit the option"
        } else {
            return Ok(());
        };
        Err(FollowError::Rejected(format!(
            "the target {} cannot follow: {why}",
            self.target.shown()
        )))
    }

    async fn may_block_writes(&self) -> Result<bool, FollowError> {
        let status = self
            .target
            .run("admin", &doc! { "connectionStatus": 1, "showPrivileges": true })
            .await?;
        let privileges = status
            .get_document("authInfo")
            .and_then(|info| info.get_array("authenticatedUserPrivileges"));
        let privileges = privileges.into_iter().flatten().filter_map(Bson::as_document);
        let actions = privileges
            .flat_map(|privilege| privilege.get_array("actions"))
            .flatten();
        let actions = Vec::from_iter(actions.filter_map(Bson::as_str));

        let needed = ["setUserWriteBlockMode", "bypassWriteBlockingMode"];
        Ok(actions.contains(&"anyAction") || needed.iter().all(|action| actions.contains(action)))
    }

    /// Reads the mark.
    pub async fn mark(&self) -> Result<Option<Mark>, FollowError> {
        // A missing mark ends a follower for good, so a deposed primary must not answer.
        let found = self.find(doc! { "_id": MARK }, "linearizable").await?;
        found.first().map(|document| self.parsed(document)).transpose()
    }

    async fn find(&self, filter: Document, level: &str) -> Result<Vec<Document>, FollowError> {
        let command = doc! {
            "find": &self.marks.coll,
            "filter": filter,
            "readConcern": { "level": level },
            "maxTimeMS": MAJORITY_WITHIN.as_millis() as i32,
        };
        let found = self.target.listed(&self.marks.db, &command).await;
        found.map_err(|error| error_of(&self.target, &format!("find in {}", self.marks), &error))
    }

    fn parsed<T: DeserializeOwned>(&self, document: &Document) -> Result<T, FollowError> {
        serde_json::from_str(document.get_str(JSON).unwrap_or_default()).map_err(|error| {
            FollowError::Rejected(format!(
                "{} at the target cannot be read ({error}); use the release that wrote it, or follow into an \
                 empty target",
                self.marks
            ))
        })
    }

    /// Fences every other process, and reads what it has left. `new` is the mark with which the claimant would begin.
    pub(crate) async fn claim(mut self, new: &Mark, claim: Claim) -> Result<(Claimed, Ledger), FollowError> {
        self.target = self.target.withholding_messages(new.rules_digest.is_some());
        for attempt in 1..=CLAIM_ATTEMPTS {
            let found = self.mark().await?;
            let revision = found.as_ref().map(|found| found.revision);
            let mark = Mark::claimed(found, new, claim)?;
            if revision.is_none() {
                self.check(mark.blocks_writes).await?;
                self.create_marks().await?;
            }

            let fence = Fence::new(self.target.clone(), self.marks.clone(), &mark);
            match fence.erect(revision, &mark).await {
                Ok(()) => {
                    let ledger = self.ledger(mark).await?;
                    return Ok((Claimed::new(self, fence), ledger));
                }
                Err(failure) if failure.may_be_race() => self.abort_other_transactions().await,
                Err(failure) => _ = failure.verdict()?,
            }
            tokio::time::sleep(CLAIM_PAUSE * attempt).await;
        }

        let message = "a transaction of another process holds the target's mark; the server aborts it within 90 \
                       seconds, so try again";
        Err(FollowError::Interrupted(message.to_owned()))
    }

    async fn create_marks(&self) -> Result<(), FollowError> {
        let create = doc! { "create": &self.marks.coll, "writeConcern": majority() };
        match self.target.try_run(&self.marks.db, &create).await {
            Err(error) if error_code(&error) != Some(code::NAMESPACE_EXISTS) => {
                Err(error_of(&self.target, &format!("create of {}", self.marks), &error))
            }
            _ => Ok(()),
        }
    }

    /// The transaction of a killed or frozen follower would hold its locks for over a minute. Every user may end their own
    /// sessions, and a failure here only costs that minute.
    async fn abort_other_transactions(&self) {
        let pipeline = [
            doc! { "$currentOp": { "idleSessions": true } },
            doc! { "$match": { "appName": app_name(&self.marks), "transaction": { "$exists": true } } },
            doc! { "$project": { "_id": 0, "id": "$lsid.id" } },
        ];
        let listing = doc! { "aggregate": 1, "pipeline": pipeline, "cursor": {} };
        let sessions = self.target.listed("admin", &listing).await.unwrap_or_default();

        // An empty list would mean all sessions of the user.
        if !sessions.is_empty() {
            _ = self.target.try_run("admin", &doc! { "killSessions": sessions }).await;
        }
    }

    pub(crate) async fn ledger(&self, mark: Mark) -> Result<Ledger, FollowError> {
        let mut ledger = Ledger {
            mark,
            owned: BTreeMap::new(),
            cursor: Cursor::default(),
        };
        for document in self.find(doc! {}, "local").await? {
            match document.get_str("_id") {
                Ok(CURSOR) => ledger.cursor = self.parsed(&document)?,
                Ok(name) if name.contains('.') => {
                    let owned: Owned = self.parsed(&document)?;
                    ledger.owned.insert(owned.name.clone(), owned);
                }
                _ => {}
            }
        }
        Ok(ledger)
    }
}

impl Ledger {
    /// Stores all of an update or nothing, at the target and then here.
    pub async fn save(&mut self, target: &Claimed, mut update: Update) -> Result<(), FollowError> {
        // What is stored already is not written again.
        update.owned.retain(|owned| self.owned.get(&owned.name) != Some(owned));
        update.cursor.take_if(|cursor| *cursor == self.cursor);
        if let Some(mark) = &mut update.mark {
            mark.revision = self.mark.revision + 1;
        }
        target.save(&update).await?;

        for name in &update.forgotten {
            self.owned.remove(name);
        }
        self.owned
            .extend(update.owned.into_iter().map(|owned| (owned.name.clone(), owned)));
        if let Some(mark) = update.mark {
            self.mark = mark;
        }
        if let Some(cursor) = update.cursor {
            self.cursor = cursor;
        }
        Ok(())
    }
}
