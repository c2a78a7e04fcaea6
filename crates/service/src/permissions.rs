//! The rights that endpoints need, and those that each role has.

use headwater_model::KeyRole;

/// A right that an endpoint can require.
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
    /// Send slices, as an agent.
    Ship,
}

impl Permission {
    /// What the right allows, for sentences with "the right to".
    pub(crate) fn text(self) -> &'static str {
        match self {
            Permission::View => "view",
            Permission::Operate => "change backups",
            Permission::Restore => "restore",
            Permission::Administer => "administer keys and nodes",
            Permission::Ship => "send data as an agent",
        }
    }

    /// Whether the role has this right.
    pub(crate) fn is_of(self, role: KeyRole) -> bool {
        let rights: &[Permission] = match role {
            KeyRole::Agent => &[Permission::Ship],
            KeyRole::Viewer => &[Permission::View],
            KeyRole::Operator => &[Permission::View, Permission::Operate],
            KeyRole::Restorer => &[Permission::View, Permission::Restore],
            KeyRole::Admin => &[
                Permission::View,
                Permission::Operate,
                Permission::Restore,
                Permission::Administer,
            ],
        };
        rights.contains(&self)
    }
}
