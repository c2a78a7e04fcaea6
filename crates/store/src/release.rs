//! Which release a store requires: one record, `release`, with a feature level and the first version that has it.
//!
//! It is written before anything that an older program cannot read, so that an older program refuses to start here and
//! changes nothing. Stores of Headwater 0.1.0 have none.

use serde::{Deserialize, Serialize};

use crate::json_record;
use crate::layout::RELEASE;
use crate::objects::{Objects, StoreError};
use crate::revisions;

const KIND: &str = "release";

/// What a program must support to work with a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// The lowest feature level.
    pub level: u32,
    /// The first version that has it.
    pub version: String,
}

/// Records what the store requires from now on.
pub async fn announce(objects: &dyn Objects, needs: &Needs) -> Result<(), StoreError> {
    revisions::write(objects, RELEASE, json_record::seal(KIND, needs)?).await
}

/// [`StoreError::Refused`] when the store needs a higher level than `level`, which version `own` has.
pub async fn check(objects: &dyn Objects, level: u32, own: &str) -> Result<(), StoreError> {
    let Some(bytes) = revisions::read(objects, RELEASE).await.transpose() else {
        return Ok(());
    };
    match bytes.and_then(|bytes| json_record::open::<Needs>(KIND, RELEASE, &bytes)) {
        Ok(needs) if needs.level > level => {
            let Needs { version, .. } = needs;
            let detail = format!(
                "the store has backups that need Headwater {version}, and this is {own}: start Headwater {version} or \
                 newer"
            );
            Err(StoreError::refused(RELEASE, detail))
        }
        Ok(_) => Ok(()),
        // The requirement cannot be read, which is no reason to stop: every other object has its own format version.
        Err(error @ StoreError::Damaged { .. }) => {
            tracing::warn!("cannot read which version the store needs: {error}");
            Ok(())
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    #[tokio::test]
    async fn a_store_of_a_later_release_is_refused_by_its_version() {
        let objects = MemoryObjects::default();
        check(&objects, 1, "0.1.0").await.unwrap();
        let version = "0.3.0".to_owned();
        announce(&objects, &Needs { level: 3, version }).await.unwrap();
        check(&objects, 3, "0.3.1").await.unwrap();
        let refused = check(&objects, 2, "0.2.0").await.unwrap_err().to_string();
        assert!(refused.contains("start Headwater 0.3.0 or newer"), "{refused}");
        objects.put(RELEASE, "damaged".into()).await.unwrap();
        check(&objects, 2, "0.2.0").await.unwrap();
    }
}
