//! The table of keys: one row per setting, the only place with its name and meaning.

/// A setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// `section.name`, as in the file.
    pub path: &'static str,
    /// What it means; shown to people.
    pub meaning: &'static str,
}

impl Key {
    /// The outermost section in the file.
    pub fn section(&self) -> &'static str {
        self.path.split_once('.').map_or("", |(section, _)| section)
    }

    /// Its environment variable: `head.memtableBudget` is `HEADWATER_HEAD_MEMTABLE_BUDGET`.
    pub fn variable(&self) -> String {
        variable(self.path)
    }

    /// Its path in an earlier release, which still works.
    pub fn former(&self) -> Option<&'static str> {
        let renamed = FORMER.iter().find(|(_, key)| key == self);
        renamed.map(|(former, _)| *former)
    }

    /// The setting that has this path, or had it in an earlier release.
    pub fn named(path: &str) -> Option<Key> {
        let renamed = FORMER.iter().find(|(former, _)| *former == path);
        let present = || KEYS.into_iter().find(|key| key.path == path);
        renamed.map(|(_, key)| *key).or_else(present)
    }
}

/// The environment variable of a setting with this path.
pub fn variable(path: &str) -> String {
    let mut out = String::from("HEADWATER_");
    for c in path.chars() {
        match c {
            '.' => out.push('_'),
            c if c.is_ascii_uppercase() => out.extend(['_', c]),
            c => out.push(c.to_ascii_uppercase()),
        }
    }
    out
}

/// The node's own directory.
pub const NODE_DIR: Key = Key {
    path: "node.dir",
    meaning: "data directory of this node: control state, cache, keys",
};
/// The cap on parallelism.
pub const NODE_CORES: Key = Key {
    path: "node.cores",
    meaning: "most cores that initial syncs and restores use, in a daemon, an agent or a command; 0 for all",
};
/// Where the service listens.
pub const NET_LISTEN: Key = Key {
    path: "net.listen",
    meaning: "address and port to listen on",
};
/// Where other nodes reach this one.
pub const NET_ADVERTISE: Key = Key {
    path: "net.advertise",
    meaning: "HOST:PORT at which other nodes reach this one; empty for net.listen",
};
/// The certificate of the service.
pub const NET_TLS_CERT_FILE: Key = Key {
    path: "net.tls.certFile",
    meaning: "PEM file with the certificate chain of this node; empty disables TLS",
};
/// The private key of that certificate.
pub const NET_TLS_KEY_FILE: Key = Key {
    path: "net.tls.keyFile",
    meaning: "PEM file with the private key of the certificate",
};
/// The authorities that the node trusts.
pub const NET_TLS_CA_FILE: Key = Key {
    path: "net.tls.caFile",
    meaning: "PEM file with the certificate authorities that sign the certificates of other nodes; empty for the system's",
};
/// The cluster to join.
pub const CLUSTER_JOIN: Key = Key {
    path: "cluster.join",
    meaning: "HOST:PORT of nodes to join, separated by commas; empty to start a cluster",
};
/// The file with the cluster's key.
pub const CLUSTER_KEY: Key = Key {
    path: "cluster.keyFile",
    meaning: "file with the cluster's key; empty for cluster.key in node.dir",
};
/// How quickly nodes must answer each other.
pub const CLUSTER_HEARTBEAT: Key = Key {
    path: "cluster.heartbeat",
    meaning: "Raft heartbeat interval, the same for all nodes; use 300ms across sites",
};
/// The file with an admin's key that the user supplies.
pub const ACCESS_ADMIN_KEY_FILE: Key = Key {
    path: "access.adminKeyFile",
    meaning: "file with an API key with the role admin; empty for none",
};
/// The file with an operator's key that the user supplies.
pub const ACCESS_OPERATOR_KEY_FILE: Key = Key {
    path: "access.operatorKeyFile",
    meaning: "file with an API key with the role operator, as for `headwater apply`; empty for none",
};
/// The file with an agent's key that the user supplies.
pub const ACCESS_AGENT_KEY_FILE: Key = Key {
    path: "access.agentKeyFile",
    meaning: "file with an API key for the agents of all deployments; empty for none",
};
/// Where backups are stored.
pub const STORE_URI: Key = Key {
    path: "store.uri",
    meaning: "where backups are stored: file:PATH, mongodb://HOSTS/DATABASE, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX \
              or az://CONTAINER/PREFIX",
};
/// Where oplog slices are stored.
pub const STORE_OPLOG_URI: Key = Key {
    path: "store.oplogUri",
    meaning: "where oplog slices are stored; empty for store.uri",
};
/// Where sync slices are stored.
pub const STORE_SYNC_URI: Key = Key {
    path: "store.syncUri",
    meaning: "where sync slices are stored; empty for store.uri",
};
/// How long deletions wait in the trash.
pub const STORE_DELETION_DELAY: Key = Key {
    path: "store.deletionDelay",
    meaning: "how long deletions stay in the trash, the same for all nodes; empty keeps the current value, 7d in a \
              new cluster",
};
/// The age at which an oplog slice is stored.
pub const STORE_OPLOG_INTERVAL: Key = Key {
    path: "store.oplogInterval",
    meaning: "how long agents gather oplog entries for one write to the store, from 200ms to 1m; empty for 500ms on a bucket, else 200ms",
};
/// Whether object locks are extended.
pub const STORE_EXTEND_LOCKS: Key = Key {
    path: "store.extendLocks",
    meaning: "on: extend the object locks of all backups by the default retention of the S3 bucket; the same for all nodes",
};
/// The second copies.
pub const STORE_COPIES: Key = Key {
    path: "store.copies",
    meaning: "second copies of all backups, a list such as [{name: vault, uri: s3://vault/prod}]; the same for all nodes",
};
/// How often snapshots are taken.
pub const SNAPSHOTS_INTERVAL: Key = Key {
    path: "snapshots.interval",
    meaning: "default interval between snapshots",
};
/// How often images are kept within the window.
pub const SNAPSHOTS_WINDOW_IMAGE_ENTRIES: Key = Key {
    path: "snapshots.windowImageEntries",
    meaning: "oplog entries after which an image is kept for faster restores within the window; 0 keeps none",
};
/// How much space those images may take.
pub const SNAPSHOTS_WINDOW_IMAGE_BUDGET: Key = Key {
    path: "snapshots.windowImageBudget",
    meaning: "space that the window images of one replica set may take; empty for half as much as its snapshots and its head, at least 1GiB",
};
/// Changes held in memory.
pub const HEAD_MEMTABLE_BUDGET: Key = Key {
    path: "head.memtableBudget",
    meaning: "memory for changes that are not yet flushed to the store",
};
/// Blocks held in memory.
pub const HEAD_BLOCK_CACHE: Key = Key {
    path: "head.blockCache",
    meaning: "size of the block cache",
};
/// How quickly everything stored is read.
pub const CHECKS_FULL_SCAN_INTERVAL: Key = Key {
    path: "checks.fullScanInterval",
    meaning: "period in which the daily scrub verifies all stored data once; 0s disables it",
};
/// How fast checks read.
pub const CHECKS_READ_RATE: Key = Key {
    path: "checks.readRate",
    meaning: "maximum bytes per second that checks read",
};
/// How often a replay check runs.
pub const CHECKS_RESTORE_TEST_INTERVAL: Key = Key {
    path: "checks.restoreTestInterval",
    meaning: "interval between automatic replay checks; 0s disables them",
};
/// How often a drill is expected.
pub const CHECKS_DRILL_INTERVAL: Key = Key {
    path: "checks.drillInterval",
    meaning: "interval at which each deployment is expected to have a drill; 0s expects none",
};
/// How often the backup is compared with its source.
pub const CHECKS_SOURCE_INTERVAL: Key = Key {
    path: "checks.sourceInterval",
    meaning: "interval between automatic comparisons with the source, which cover all data within a week; 0s disables them",
};
/// How often the stores are probed.
pub const CHECKS_STORE_INTERVAL: Key = Key {
    path: "checks.storeInterval",
    meaning: "interval between probes of every store and copy",
};
/// The service that accepts alerts as JSON.
pub const ALERTS_WEBHOOK: Key = Key {
    path: "alerts.webhook",
    meaning: "URL that receives the start and end of every alert as JSON; empty for none",
};
/// The header that this service requires.
pub const ALERTS_WEBHOOK_HEADER: Key = Key {
    path: "alerts.webhookHeader",
    meaning: "\"NAME: VALUE\", a header for alerts.webhook such as \"Authorization: Bearer TOKEN\"; empty for none",
};
/// The proxy of all channels that use HTTP.
pub const ALERTS_WEBHOOK_PROXY: Key = Key {
    path: "alerts.webhookProxy",
    meaning: "proxy for the webhook, Slack, Teams and PagerDuty, http://HOST:PORT or http://USER:PASSWORD@HOST:PORT; \
              empty for none, even if http_proxy is set",
};
/// The channel of Slack.
pub const ALERTS_SLACK: Key = Key {
    path: "alerts.slack",
    meaning: "URL of a Slack incoming webhook; empty for none",
};
/// The channel or chat of Microsoft Teams.
pub const ALERTS_TEAMS: Key = Key {
    path: "alerts.teams",
    meaning: "URL of a Microsoft Teams Workflows webhook; empty for none",
};
/// The service of PagerDuty.
pub const ALERTS_PAGER_DUTY_KEY: Key = Key {
    path: "alerts.pagerDutyKey",
    meaning: "integration key of a PagerDuty service, for Events API v2; empty for none",
};
/// The region of PagerDuty.
pub const ALERTS_PAGER_DUTY_URL: Key = Key {
    path: "alerts.pagerDutyUrl",
    meaning: "address of PagerDuty's Events API; accounts in the EU use https://events.eu.pagerduty.com/v2/enqueue",
};
/// The recipients of e-mail.
pub const ALERTS_EMAIL: Key = Key {
    path: "alerts.email",
    meaning: "e-mail addresses that are notified, separated by commas; empty for none",
};
/// The sender of e-mail.
pub const ALERTS_EMAIL_FROM: Key = Key {
    path: "alerts.emailFrom",
    meaning: "e-mail address of the sender",
};
/// The mail server.
pub const ALERTS_SMTP: Key = Key {
    path: "alerts.smtp",
    meaning: "mail server, smtp://HOST:PORT or smtp://USER:PASSWORD@HOST:PORT; smtps:// for a port that starts with TLS",
};
/// When the oplog is late.
pub const ALERTS_OPLOG_LAG: Key = Key {
    path: "alerts.oplogLag",
    meaning: "oplog lag that raises an alert",
};
/// When an agent is missing.
pub const ALERTS_AGENT_DOWN: Key = Key {
    path: "alerts.agentDown",
    meaning: "how long all agents of a deployment may be unresponsive before an alert",
};
/// When a node is missing.
pub const ALERTS_NODE_DOWN: Key = Key {
    path: "alerts.nodeDown",
    meaning: "how long a node may be unresponsive before an alert",
};
/// How much of the data must disappear to raise an alert.
pub const ALERTS_LOSS_FRACTION: Key = Key {
    path: "alerts.lossShare",
    meaning: "percentage of the source's documents, collections or databases whose loss raises an alert; 0% disables it",
};
/// How quickly it must disappear.
pub const ALERTS_LOSS_WITHIN: Key = Key {
    path: "alerts.lossWithin",
    meaning: "time window for alerts.lossShare",
};
/// When a directory is nearly full.
pub const ALERTS_FREE_SPACE: Key = Key {
    path: "alerts.freeSpace",
    meaning: "percentage of free disk space below which a daemon raises an alert; 0% disables it",
};
/// The file with master keys.
pub const ENCRYPTION_MASTER_KEY_FILE: Key = Key {
    path: "encryption.masterKeyFile",
    meaning: "file with master keys, the current one first; empty for none",
};
/// The command that prints master keys.
pub const ENCRYPTION_MASTER_KEY_COMMAND: Key = Key {
    path: "encryption.masterKeyCommand",
    meaning: "command that prints the master key named in HEADWATER_MASTER_KEY_NAME; empty for none",
};
/// The current master key of that command.
pub const ENCRYPTION_MASTER_KEY: Key = Key {
    path: "encryption.masterKey",
    meaning: "name of the master key for new data keys, with masterKeyCommand",
};
/// Whether new deployments are encrypted.
pub const ENCRYPTION_BY_DEFAULT: Key = Key {
    path: "encryption.byDefault",
    meaning: "on or off: whether new deployments are encrypted, unless --encrypt or --no-encrypt is given",
};
/// The least length of each period of retention, in the order of `PERIODS`.
pub const POLICY_RETENTION: [Key; 6] = [
    Key {
        path: "policy.retention.base",
        meaning: "least days to keep every snapshot; empty for no floor",
    },
    Key {
        path: "policy.retention.daily",
        meaning: "least days to keep daily snapshots; empty for no floor",
    },
    Key {
        path: "policy.retention.weekly",
        meaning: "least weeks to keep weekly snapshots; empty for no floor",
    },
    Key {
        path: "policy.retention.monthly",
        meaning: "least months to keep monthly snapshots; empty for no floor",
    },
    Key {
        path: "policy.retention.yearly",
        meaning: "least years to keep yearly snapshots; empty for no floor",
    },
    Key {
        path: "policy.retention.window",
        meaning: "least hours of the point-in-time window; empty for no floor",
    },
];
/// Whether new deployments must be encrypted.
pub const POLICY_ENCRYPTION: Key = Key {
    path: "policy.encryption",
    meaning: "required or optional: whether an API key may add a deployment without encryption",
};
/// The identity provider.
pub const SIGN_IN_ISSUER: Key = Key {
    path: "access.signIn.issuer",
    meaning: "address of the OpenID Connect provider through which people sign in; empty for none",
};
/// Who Headwater is to the provider.
pub const SIGN_IN_CLIENT_ID: Key = Key {
    path: "access.signIn.clientId",
    meaning: "client id that the provider has given Headwater",
};
/// The secret of that client.
pub const SIGN_IN_CLIENT_SECRET_FILE: Key = Key {
    path: "access.signIn.clientSecretFile",
    meaning: "file with the client secret; empty for a public client",
};
/// The authorities of the provider's certificate.
pub const SIGN_IN_CA_FILE: Key = Key {
    path: "access.signIn.caFile",
    meaning: "PEM file with CA certificates to trust for the provider, besides the system's; empty for none",
};
/// How long a sign-in lasts.
pub const SIGN_IN_LIFETIME: Key = Key {
    path: "access.signIn.lifetime",
    meaning: "how long the key of a sign-in works, from 1m to 7d",
};
/// The claim that decides about roles.
pub const SIGN_IN_CLAIM: Key = Key {
    path: "access.signIn.claim",
    meaning: "claim of the ID token whose values the grants name; dots lead into nested claims",
};
/// The roles of people.
pub const SIGN_IN_GRANTS: Key = Key {
    path: "access.signIn.grants",
    meaning: "roles by the value of the claim, a list such as [{value: dba, role: restorer, deployments: [shop]}]",
};
/// How long the audit log is kept.
pub const AUDIT_KEEP: Key = Key {
    path: "audit.keep",
    meaning: "months that the store and its copies keep the audit log, the same for all nodes",
};
/// The service that notices when Headwater falls silent.
pub const ALERTS_HEARTBEAT: Key = Key {
    path: "alerts.heartbeat",
    meaning: "URL that the leader calls every minute while healthy, so that an external monitor detects the loss of \
              all daemons; empty for none",
};
/// How fast an agent reads.
pub const AGENT_READ_RATE: Key = Key {
    path: "agent.readRate",
    meaning: "maximum bytes per second that an agent reads in initial syncs, such as 50MB; 0 for no limit",
};
/// All of them, in the order of the example file.
pub const KEYS: [Key; 68] = [
    NODE_DIR,
    NODE_CORES,
    NET_LISTEN,
    NET_ADVERTISE,
    NET_TLS_CERT_FILE,
    NET_TLS_KEY_FILE,
    NET_TLS_CA_FILE,
    CLUSTER_JOIN,
    CLUSTER_KEY,
    CLUSTER_HEARTBEAT,
    ACCESS_ADMIN_KEY_FILE,
    ACCESS_OPERATOR_KEY_FILE,
    ACCESS_AGENT_KEY_FILE,
    SIGN_IN_ISSUER,
    SIGN_IN_CLIENT_ID,
    SIGN_IN_CLIENT_SECRET_FILE,
    SIGN_IN_CA_FILE,
    SIGN_IN_LIFETIME,
    SIGN_IN_CLAIM,
    SIGN_IN_GRANTS,
    STORE_URI,
    STORE_OPLOG_URI,
    STORE_SYNC_URI,
    STORE_DELETION_DELAY,
    STORE_OPLOG_INTERVAL,
    STORE_EXTEND_LOCKS,
    STORE_COPIES,
    ENCRYPTION_MASTER_KEY_FILE,
    ENCRYPTION_MASTER_KEY_COMMAND,
    ENCRYPTION_MASTER_KEY,
    ENCRYPTION_BY_DEFAULT,
    POLICY_ENCRYPTION,
    POLICY_RETENTION[0],
    POLICY_RETENTION[1],
    POLICY_RETENTION[2],
    POLICY_RETENTION[3],
    POLICY_RETENTION[4],
    POLICY_RETENTION[5],
    AUDIT_KEEP,
    SNAPSHOTS_INTERVAL,
    SNAPSHOTS_WINDOW_IMAGE_ENTRIES,
    SNAPSHOTS_WINDOW_IMAGE_BUDGET,
    HEAD_MEMTABLE_BUDGET,
    HEAD_BLOCK_CACHE,
    CHECKS_FULL_SCAN_INTERVAL,
    CHECKS_READ_RATE,
    CHECKS_RESTORE_TEST_INTERVAL,
    CHECKS_DRILL_INTERVAL,
    CHECKS_SOURCE_INTERVAL,
    CHECKS_STORE_INTERVAL,
    ALERTS_WEBHOOK,
    ALERTS_WEBHOOK_HEADER,
    ALERTS_WEBHOOK_PROXY,
    ALERTS_SLACK,
    ALERTS_TEAMS,
    ALERTS_PAGER_DUTY_KEY,
    ALERTS_PAGER_DUTY_URL,
    ALERTS_EMAIL,
    ALERTS_EMAIL_FROM,
    ALERTS_SMTP,
    ALERTS_HEARTBEAT,
    ALERTS_OPLOG_LAG,
    ALERTS_AGENT_DOWN,
    ALERTS_NODE_DOWN,
    ALERTS_LOSS_FRACTION,
    ALERTS_LOSS_WITHIN,
    ALERTS_FREE_SPACE,
    AGENT_READ_RATE,
];

/// Former paths of settings that were renamed.
pub const FORMER: [(&str, Key); 4] = [
    ("encryption.deployments", ENCRYPTION_BY_DEFAULT),
    ("checks.pass", CHECKS_FULL_SCAN_INTERVAL),
    ("checks.proofInterval", CHECKS_RESTORE_TEST_INTERVAL),
    ("alerts.oplogBehind", ALERTS_OPLOG_LAG),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_the_environment_follow_from_the_path() {
        assert_eq!(HEAD_MEMTABLE_BUDGET.variable(), "HEADWATER_HEAD_MEMTABLE_BUDGET");
        assert_eq!(NODE_DIR.variable(), "HEADWATER_NODE_DIR");
        assert_eq!(NODE_DIR.section(), "node");
        assert_eq!(NET_TLS_CA_FILE.variable(), "HEADWATER_NET_TLS_CA_FILE");
    }
}
