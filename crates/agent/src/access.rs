//! Finds out what the login may read, and notices when that changes.
//!
//! Only the oplog is needed to open a stream. Accounts and settings that cannot be read are left out of the scan and of the
//! oplog, as by a filter. Any other missing privilege, a *lack*, is a problem that stops the scan, while the tail goes on.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::{Document, doc};
use headwater_model::{Namespace, NamespaceFilter};
use headwater_protocol::agent::StreamProblem;
use tokio::time::Instant;

use crate::context::StreamError;
use crate::scan::{listing, versions};
use crate::source::{Member, Source, SourceError, privileges};

/// How often a stream with a login asks whether its privileges have changed. A comparison outlasts failures for 15 s.
const PRIVILEGES_CHECKED_EVERY_SECONDS: u64 = 10;
/// A stream that lacks a privilege is opened again after this time, since a higher feature level may demand less. Several oplog
/// slices of the longest interval fit into it.
const LACKING_STREAM_LASTS_SECONDS: u64 = 300;

const CHECK_EVERY: Duration = Duration::from_secs(PRIVILEGES_CHECKED_EVERY_SECONDS);
const REOPEN_WITH_LACK_AFTER: Duration = Duration::from_secs(LACKING_STREAM_LASTS_SECONDS);
/// No role names this database, so whoever may read it may read any. A read does not create it.
const ANY_DATABASE: &str = "headwater-probe";

/// What a backup needs of its source.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    /// The selected collections.
    pub filter: NamespaceFilter,
    /// Whether it can do without accounts and settings. The members of a cluster cannot: checkpoints need the role `backup` anyway.
    pub may_leave_out: bool,
}

/// What the login may read.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The server's own collections that it may not read, and that the backup does without.
    pub unreadable: BTreeSet<Namespace>,
    /// The first privilege that the backup needs and lacks.
    pub lack: Option<StreamProblem>,
    demand: Demand,
    /// The privileges that the login had at this check; `None` without a login.
    privileges: Option<BTreeSet<String>>,
}

/// Fails unless the login may read the oplog.
pub async fn require_oplog(node: &Member) -> Result<(), StreamError> {
    if may_read(node, &Namespace::new("local", "oplog.rs")).await? {
        return Ok(());
    }
    Err(StreamError::Fault(privileges::missing("read the oplog", node).await))
}

impl Access {
    /// Tries every kind of read that scans and comparisons need, at a member whose oplog can be read.
    pub async fn of(node: &Member, demand: Demand) -> Result<Access, SourceError> {
        let privileges = privileges::of_login(node).await?;
        let mut unreadable = BTreeSet::new();
        let mut lacking = first_denied_listing(node).await?;

        // A server that shows its oplog without a login has no access control.
        if privileges.is_some() {
            let mut server_collections = Vec::from_iter(Namespace::optional());
            server_collections.push(Namespace::versions());
            for name in server_collections {
                if !may_read(node, &name).await? {
                    unreadable.insert(name);
                }
            }
            if lacking.is_none() {
                lacking = first_denied_read(node, &demand.filter).await?;
            }
        }

        if !demand.may_leave_out {
            // The other collections may not exist, so a custom role need not name them. The scan fails on one that does.
            let required = [Namespace::new("admin", "system.users"), Namespace::versions()];
            let denied = required.iter().find(|name| unreadable.contains(*name));
            lacking = lacking.or(denied.map(|name| format!("read {name}")));
            unreadable.clear();
        }

        let lack = match lacking {
            Some(what) => Some(privileges::missing(&what, node).await),
            None => None,
        };
        Ok(Access {
            unreadable,
            lack,
            demand,
            privileges,
        })
    }

    /// Whether the backup lacks the documents of a collection for want of a privilege.
    pub fn leaves_out(&self, name: &Namespace) -> bool {
        name.is_optional() && self.unreadable.contains(name)
    }

    /// Returns when the stream must be opened again, since the privileges may have changed.
    pub(crate) async fn wait_until_outdated(&self, source: &Source) -> StreamError {
        if self.privileges.is_none() && self.lack.is_none() {
            return std::future::pending().await;
        }

        let began = Instant::now();
        let mut last = self.clone();
        while self.lack.is_none() || began.elapsed() < REOPEN_WITH_LACK_AFTER {
            tokio::time::sleep(CHECK_EVERY).await;
            // A source that does not answer is for the tail to report.
            if let Ok(Some(present)) = last.check_again(source).await {
                last = present;
            }
            if last.unreadable != self.unreadable || last.lack != self.lack {
                break;
            }
        }
        StreamError::Reopen("the privileges of its login are checked again".to_owned())
    }

    /// `None` if nothing can have changed. Each rejected read is an entry in the source's log, so none is repeated without a reason.
    async fn check_again(&self, source: &Source) -> Result<Option<Access>, SourceError> {
        let (node, _) = source.reader().await?;
        if self.lack.is_none() && privileges::of_login(&node).await? == self.privileges {
            return Ok(None);
        }
        Access::of(&node, self.demand.clone()).await.map(Some)
    }
}

/// `None` if the server has rejected a request as unauthorized.
pub(crate) fn if_allowed<T>(answer: Result<T, SourceError>) -> Result<Option<T>, SourceError> {
    match answer {
        Err(error) if error.is_unauthorized() => Ok(None),
        answer => answer.map(Some),
    }
}

async fn may_run(node: &Member, db: &str, command: Document) -> Result<bool, SourceError> {
    match node.command(db, command).await {
        // Query settings apply only to a command that was allowed.
        Err(error) if error.is_rejected_by_query_settings() => Ok(true),
        answer => Ok(if_allowed(answer)?.is_some()),
    }
}

async fn may_read(node: &Member, name: &Namespace) -> Result<bool, SourceError> {
    let find = doc! { "find": &name.coll, "limit": 1, "singleBatch": true, "projection": { "_id": 1 } };
    may_run(node, &name.db, find).await
}

/// The first listing that is not allowed.
async fn first_denied_listing(node: &Member) -> Result<Option<String>, SourceError> {
    let Some(databases) = if_allowed(node.databases().await)? else {
        return Ok(Some("list databases".to_owned()));
    };

    // A shard may allow this in `admin` and yet reject it in the databases of users, so one of those is tried too.
    let user_db = databases.iter().find(|db| !matches!(db.as_str(), "admin" | "config"));
    for db in ["admin", user_db.map_or("config", String::as_str)] {
        if !may_run(node, db, doc! { "listCollections": 1, "nameOnly": true }).await? {
            return Ok(Some(format!("list the collections of database {db}")));
        }
    }
    Ok(None)
}

/// The first read that is needed and not allowed. The backup keeps the definitions of excluded collections too.
async fn first_denied_read(node: &Member, filter: &NamespaceFilter) -> Result<Option<String>, SourceError> {
    if !may_read(node, &Namespace::new("config", "transactions")).await? {
        return Ok(Some("read config.transactions".to_owned()));
    }
    if if_allowed(versions::compatibility(node, None).await)?.is_none() {
        return Ok(Some("read the feature compatibility version".to_owned()));
    }
    if may_read(node, &Namespace::new(ANY_DATABASE, "any")).await? {
        return Ok(None);
    }

    let version = node.version().await?;
    for db in node.databases().await? {
        let Some(listing) = if_allowed(listing::list_databases(node, vec![db.clone()], &version).await)? else {
            return Ok(Some(format!("list the collections of database {db}")));
        };
        for found in listing.collections.values() {
            let name = &found.namespace;
            if filter.includes(name) && !found.is_defined_by_server() && !may_read(node, name).await? {
                return Ok(Some(format!("read collection {name}")));
            }
        }
    }
    Ok(None)
}
