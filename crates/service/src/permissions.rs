//! The permissions that endpoints need, and those that each role has.

use headwater_model::KeyRole;

/// A permission that an endpoint can require.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Read the state of the service, but no document.
    View,
    /// Change what is backed up, and how.
    Operate,
    /// Restore data, to a server or as an archive.
    Restore,
    /// Change API keys and the nodes of the cluster.
    Administer,
    /// List the API keys, and read the audit log.
    Audit,
    /// Send slices, as an agent.
    Ingest,
}

impl Permission {
    /// What the permission allows, as the end of "this key is not allowed to …".
    pub(crate) fn text(self) -> &'static str {
        match self {
            Permission::View => "view",
            Permission::Operate => "change backups",
            Permission::Restore => "restore",
            Permission::Administer => "administer keys and nodes",
            Permission::Audit => "read keys and the audit log",
            Permission::Ingest => "send data as an agent",
        }
    }

    /// Whether the role has this permission.
    pub(crate) fn is_granted_to(self, role: KeyRole) -> bool {
        let permissions: &[Permission] = match role {
            KeyRole::Agent => &[Permission::Ingest],
            KeyRole::Viewer => &[Permission::View],
            KeyRole::Operator => &[Permission::View, Permission::Operate],
            KeyRole::Restorer => &[Permission::View, Permission::Restore],
            KeyRole::Admin => &[
                Permission::View,
                Permission::Operate,
                Permission::Restore,
                Permission::Administer,
                Permission::Audit,
            ],
            KeyRole::Auditor => &[Permission::View, Permission::Audit],
        };
        permissions.contains(&self)
    }
}
