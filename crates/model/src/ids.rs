//! Names and ids. Each has a type of its own, so that they cannot be confused.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::limits;

/// The name that MongoDB 8.0 and later give to the config servers of a cluster when they are a shard as well. No other
/// shard can have it.
pub const CONFIG_SHARD: &str = "config";

/// A name that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a valid {kind}: use 1 to {max} of the characters a-z A-Z 0-9 . _ -, not beginning with a dot")]
pub struct InvalidName {
    /// The kind of name that was expected.
    pub kind: &'static str,
    /// The rejected text.
    pub name: String,
    /// The longest name allowed, in bytes.
    pub max: usize,
}

fn validate_name(kind: &'static str, name: &str) -> Result<String, InvalidName> {
    let is_valid = (1..=limits::NAME_MAX_BYTES).contains(&name.len())
        && !name.starts_with('.')
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'));
    if is_valid {
        Ok(name.to_owned())
    } else {
        Err(InvalidName {
            kind,
            name: name.to_owned(),
            max: limits::NAME_MAX_BYTES,
        })
    }
}

/// The first and the last of all valid names.
fn name_bounds() -> (String, String) {
    ("-".to_owned(), "z".repeat(limits::NAME_MAX_BYTES))
}

macro_rules! name_type {
    ($(#[$doc:meta])* $type:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            /// Checks the text and makes a name of it.
            pub fn new(name: &str) -> Result<Self, InvalidName> {
                validate_name($kind, name).map($type)
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $type {
            type Err = InvalidName;
            fn from_str(text: &str) -> Result<Self, InvalidName> {
                $type::new(text)
            }
        }

        impl TryFrom<String> for $type {
            type Error = InvalidName;
            fn try_from(text: String) -> Result<Self, InvalidName> {
                $type::new(&text)
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> String {
                value.0
            }
        }
    };
}

name_type!(
    /// The user's name for a replica set or sharded cluster that is backed up.
    DeploymentName,
    "deployment name"
);
name_type!(
    /// The id of a snapshot; unique within the deployment.
    SnapshotId,
    "snapshot id"
);

impl SnapshotId {
    /// The range of all ids.
    pub fn all() -> RangeInclusive<Self> {
        let (first, last) = name_bounds();
        SnapshotId(first)..=SnapshotId(last)
    }
}

name_type!(
    /// The name of a master key, which encrypts data keys.
    MasterKeyId,
    "name of a master key"
);

name_type!(
    /// The name of an API key; unique within the cluster.
    KeyName,
    "name of a key"
);

/// A replica set within a deployment: the unit of streams, heads and stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ReplicaSetId {
    deployment: DeploymentName,
    set: String,
}

impl ReplicaSetId {
    /// Checks the name of the set, which is `replSetGetStatus.set` on the server.
    pub fn new(deployment: DeploymentName, set: &str) -> Result<Self, InvalidName> {
        Ok(ReplicaSetId {
            deployment,
            set: validate_name("replica set name", set)?,
        })
    }

    /// The range of all replica sets that a deployment can have.
    pub fn all_of(deployment: &DeploymentName) -> RangeInclusive<Self> {
        let (first, last) = name_bounds();
        let named = |set| ReplicaSetId {
            deployment: deployment.clone(),
            set,
        };
        named(first)..=named(last)
    }

    /// The replica set of the same name in another deployment.
    pub fn within(&self, deployment: &DeploymentName) -> ReplicaSetId {
        ReplicaSetId {
            deployment: deployment.clone(),
            set: self.set.clone(),
        }
    }

    /// The deployment it belongs to.
    pub fn deployment(&self) -> &DeploymentName {
        &self.deployment
    }

    /// The set's own name.
    pub fn set(&self) -> &str {
        &self.set
    }
}

impl fmt::Display for ReplicaSetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.deployment, self.set)
    }
}

impl FromStr for ReplicaSetId {
    type Err = InvalidName;
    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let (deployment, set) = text.split_once('/').unwrap_or((text, ""));
        ReplicaSetId::new(DeploymentName::new(deployment)?, set)
    }
}

impl TryFrom<String> for ReplicaSetId {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        text.parse()
    }
}

impl From<ReplicaSetId> for String {
    fn from(value: ReplicaSetId) -> String {
        value.to_string()
    }
}

/// The number of an incarnation: one unbroken oplog of a replica set since an initial sync. It counts up, and data of
/// two incarnations are never joined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The fencing number of an ownership. Every write that another owner could contest carries one, and a lower one is
/// rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

macro_rules! bytes_type {
    ($(#[$doc:meta])* $type:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub [u8; $len]);

        impl $type {
            /// Accepts exactly as many bytes as the type has.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map($type)
            }

            /// Parses the output of [`fmt::Display`].
            pub fn from_hex(text: &str) -> Option<Self> {
                let mut out = [0; $len];
                hex::decode_to_slice(text, &mut out).ok()?;
                Some($type(out))
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($type), "({})"), hex::encode(&self.0[..4]))
            }
        }

        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&hex::encode(self.0))
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                $type::from_hex(&text).ok_or_else(|| {
                    serde::de::Error::custom(concat!("expected ", $len, " bytes in hexadecimal"))
                })
            }
        }
    };
}

bytes_type!(
    /// The identity of a collection at its source. It stays the same when the collection is renamed.
    CollectionUuid,
    16
);
bytes_type!(
    /// The name of a block in every blockstore: the BLAKE3 of its raw bytes, keyed if the store is encrypted.
    BlockId,
    32
);
bytes_type!(
    /// Identifies a data key without revealing anything about it.
    DataKeyId,
    8
);

/// A deployment's data key as it is stored in the control state and in the store: encrypted with a master key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// How often this data key was wrapped, counted from 1; the highest revision is valid.
    pub revision: u64,
    /// The id of the data key.
    pub key: DataKeyId,
    /// The master key that wraps it.
    pub master: MasterKeyId,
    /// The sealed bytes, in hexadecimal.
    pub sealed: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_could_climb_out_of_a_folder_are_refused() {
        for wrong in [
            "",
            ".",
            "..",
            ".hidden",
            "a/b",
            "a b",
            "ü",
            &"x".repeat(limits::NAME_MAX_BYTES + 1),
        ] {
            assert!(DeploymentName::new(wrong).is_err(), "{wrong:?}");
        }
        for right in ["a", "prod-1", "A.b_c"] {
            assert!(DeploymentName::new(right).is_ok(), "{right:?}");
        }
    }

    #[test]
    fn a_replica_set_id_reads_back_what_it_writes() {
        let id: ReplicaSetId = "shop/rs0".parse().unwrap();
        assert_eq!(id.to_string().parse::<ReplicaSetId>().unwrap(), id);
        assert!("shop".parse::<ReplicaSetId>().is_err());
        assert!("a/b/c".parse::<ReplicaSetId>().is_err());
    }

    #[test]
    fn ranges_hold_every_valid_name_and_no_other_deployment() {
        let sets = ReplicaSetId::all_of(&"shop".parse().unwrap());
        let names = ('\0'..='\u{ff}').flat_map(|c| [1, limits::NAME_MAX_BYTES].map(|len| c.to_string().repeat(len)));
        for id in names.filter_map(|name| SnapshotId::new(&name).ok()) {
            assert!(SnapshotId::all().contains(&id), "{id}");
            let holds = |name| sets.contains(&format!("{name}/{id}").parse::<ReplicaSetId>().unwrap());
            assert_eq!(["sho", "shop", "shop-"].map(holds), [false, true, false], "{id}");
        }
    }
}
