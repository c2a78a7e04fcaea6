//! The catalog as it is stored: what it says of encrypted deployments is sealed with their data keys.
//!
//! ```text
//! catalog := the fields of `Catalog`, "sealed": {deployment: {"key": the wrapped data key, "pieces": base64}}
//! pieces  := the deployment's pieces in JSON, sealed as an object of the name `catalog/<deployment>`
//! ```
//! A part that did not change is not sealed again, so equal contents give equal bytes for as long as one node is the
//! leader.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_cluster::catalog::{Catalog, CatalogEntry};
use headwater_host::Entropy;
use headwater_model::{DeploymentName, WrappedKey};
use headwater_store::objects::StoreError;
use headwater_store::sealed::{DataKey, Keyring, format};
use serde::{Deserialize, Serialize};

/// A catalog as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCatalog {
    /// The part that is not encrypted.
    #[serde(flatten)]
    pub plain: Catalog,
    /// The parts that can be read only with a master key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sealed: BTreeMap<DeploymentName, Part>,
}

impl StoredCatalog {
    /// Seals the parts of all encrypted deployments.
    pub async fn seal(
        catalog: &Catalog,
        keyring: &Keyring,
        entropy: &dyn Entropy,
    ) -> Result<StoredCatalog, StoreError> {
        let (plain, encrypted) = split_by_encryption(catalog);
        let mut sealed = BTreeMap::new();
        for (name, (wrapped, pieces)) in encrypted {
            let key = keyring.open(&name, &wrapped).await?;
            sealed.insert(name.clone(), Part::seal(&name, &wrapped, &key, entropy, &pieces)?);
        }
        Ok(StoredCatalog { plain, sealed })
    }
}

/// The part about one encrypted deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The key that it is sealed with.
    pub key: WrappedKey,
    pieces: String,
}

fn name_of(deployment: &DeploymentName) -> String {
    format!("catalog/{deployment}")
}

impl Part {
    /// Seals pieces.
    pub fn seal(
        deployment: &DeploymentName,
        wrapped: &WrappedKey,
        key: &DataKey,
        entropy: &dyn Entropy,
        pieces: &[CatalogEntry],
    ) -> Result<Part, StoreError> {
        let name = name_of(deployment);
        let refused = |detail: String| StoreError::refused(&name, detail);
        let plain = serde_json::to_vec(pieces).map_err(|error| refused(error.to_string()))?;

        let mut salt = [0; format::SALT];
        entropy.fill(&mut salt);
        let sealed = format::seal(key, &name, &salt, &plain).map_err(|error| refused(error.to_string()))?;
        Ok(Part {
            key: wrapped.clone(),
            pieces: STANDARD.encode(&sealed),
        })
    }

    /// Decrypts the pieces; the error is a text for users.
    pub fn open(&self, deployment: &DeploymentName, key: &DataKey) -> Result<Vec<CatalogEntry>, String> {
        let sealed = STANDARD.decode(&self.pieces).map_err(|error| error.to_string())?;
        let plain = format::open(key, &name_of(deployment), &sealed).map_err(|error| error.to_string())?;
        serde_json::from_slice(&plain).map_err(|error| error.to_string())
    }
}

/// Splits a catalog: into all that is not encrypted, and one part for each encrypted deployment, with its key.
pub fn split_by_encryption(catalog: &Catalog) -> (Catalog, BTreeMap<DeploymentName, (WrappedKey, Vec<CatalogEntry>)>) {
    let key_of = |piece: &CatalogEntry| match piece {
        CatalogEntry::Deployment { name, deployment } => Some((name.clone(), (deployment.key.clone()?, Vec::new()))),
        _ => None,
    };
    let mut encrypted: BTreeMap<_, (WrappedKey, Vec<CatalogEntry>)> =
        catalog.pieces.iter().filter_map(key_of).collect();
    let mut plain = Catalog {
        pieces: Vec::new(),
        ..catalog.clone()
    };

    for piece in &catalog.pieces {
        match piece.deployment().and_then(|name| encrypted.get_mut(name)) {
            Some((_, own)) => own.push(piece.clone()),
            None => plain.pieces.push(piece.clone()),
        }
    }
    (plain, encrypted)
}

#[cfg(test)]
mod tests {
    use headwater_cluster::catalog::placeholder_deployment;
    use headwater_host::real::OsEntropy;
    use headwater_model::{Incarnation, MasterKeyId};

    use super::*;

    fn named(name: &str) -> DeploymentName {
        DeploymentName::new(name).unwrap()
    }

    fn wrapped(key: &DataKey) -> WrappedKey {
        WrappedKey {
            revision: 1,
            key: key.id(),
            master: MasterKeyId::new("first").unwrap(),
            sealed: "00".to_owned(),
        }
    }

    /// The pieces for a deployment and one replica set of it.
    fn pieces(name: &str, key: Option<&DataKey>) -> [CatalogEntry; 2] {
        let mut deployment = placeholder_deployment(0).unwrap();
        deployment.key = key.map(wrapped);
        let set = format!("{name}/rs0").parse().unwrap();
        let name = named(name);
        let incarnation = Incarnation(1);
        [
            CatalogEntry::Deployment { name, deployment },
            CatalogEntry::Retired { set, incarnation },
        ]
    }

    #[test]
    fn what_belongs_to_an_encrypted_deployment_is_sealed_for_it_and_nothing_else_is() {
        let key = DataKey::random(&OsEntropy);
        let (open, hidden) = (pieces("open", None), pieces("hidden", Some(&key)));
        let catalog = Catalog {
            pieces: [open.clone(), hidden.clone()].concat(),
            ..Catalog::default()
        };
        let (plain, encrypted) = split_by_encryption(&catalog);
        assert_eq!(plain.pieces, open);
        let (wrapped, own) = &encrypted[&named("hidden")];
        assert_eq!((encrypted.len(), own.as_slice()), (1, hidden.as_slice()));
        let part = Part::seal(&named("hidden"), wrapped, &key, &OsEntropy, own).unwrap();
        assert_eq!(part.open(&named("hidden"), &key).unwrap(), hidden);
        assert!(part.open(&named("other"), &key).is_err(), "swapped");
        assert!(
            part.open(&named("hidden"), &DataKey::random(&OsEntropy)).is_err(),
            "another key"
        );
        let mut truncated = part.clone();
        truncated.pieces.truncate(part.pieces.len() - 8);
        assert!(truncated.open(&named("hidden"), &key).is_err(), "truncated");
        let sealed = BTreeMap::from([(named("hidden"), part)]);
        let stored = StoredCatalog { plain, sealed };
        let json = serde_json::to_string(&stored).unwrap();
        assert_eq!(serde_json::from_str::<StoredCatalog>(&json).unwrap(), stored);
    }

    #[test]
    fn a_catalog_of_which_nothing_is_encrypted_is_as_it_always_was() {
        let catalog = Catalog {
            pieces: pieces("open", None).to_vec(),
            ..Catalog::default()
        };
        let (plain, encrypted) = split_by_encryption(&catalog);
        assert!(encrypted.is_empty());
        let stored = StoredCatalog {
            plain,
            sealed: BTreeMap::new(),
        };
        assert_eq!(
            serde_json::to_value(&stored).unwrap(),
            serde_json::to_value(&catalog).unwrap()
        );
    }
}
