//! Inserts, updates of every kind, replacements, deletes, upserts, user `applyOps`.

use anyhow::Result;
use bson::{Bson, Document, RawDocumentBuf, doc};
use mongodb::Client;
use mongodb::options::UpdateModifications;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::ddl::create_clustered;
use super::documents::{
    CAPPED, CLUSTERED, COLLECTIONS, DATABASES, body, document, id, modifiers, odd_document, pipeline,
};
use super::series::create_series;
use super::{ServerVersion, Writer};

/// Inserts some documents into every ordinary collection.
pub async fn fill(client: &Client, rng: &mut SmallRng) -> Result<()> {
    for database in DATABASES {
        let capped = doc! { "create": CAPPED[0], "capped": true, "size": 8192 };
        for create in [capped, create_clustered(), create_series()] {
            // Older versions refuse it, and an earlier workload may have created it already.
            let _ = client.database(database).run_command(create).await;
        }
        for collection in COLLECTIONS {
            let documents = (0..40).map(|number| {
                let mut document = doc! { "_id": number };
                document.extend(body(rng));
                document
            });
            let collection = client.database(database).collection::<Document>(collection);
            // Documents that an earlier workload left are just as useful.
            let _ = collection.insert_many(documents).ordered(false).await;
        }
    }
    Ok(())
}

impl Writer {
    fn collection(&mut self) -> mongodb::Collection<Document> {
        let name = self.collection_name();
        self.database().collection(name)
    }

    pub(super) async fn insert(&mut self) -> Result<()> {
        let documents: Vec<_> = (0..self.rng.random_range(1..4))
            .map(|_| document(&mut self.rng))
            .collect();
        self.collection().insert_many(documents).ordered(false).await?;
        Ok(())
    }

    pub(super) async fn insert_odd(&mut self) -> Result<()> {
        let document = odd_document(&mut self.rng);
        self.collection()
            .clone_with_type::<RawDocumentBuf>()
            .insert_one(document)
            .await?;
        Ok(())
    }

    pub(super) async fn insert_capped(&mut self) -> Result<()> {
        let name = CAPPED[self.rng.random_range(0..CAPPED.len())];
        // These keys never repeat: on 4.4, a refused insert truncates a full capped collection without logging that.
        let document = doc! { "_id": self.rng.random::<i64>(), "n": self.rng.random_range(0..9) };
        self.database()
            .collection::<Document>(name)
            .insert_one(document)
            .await?;
        Ok(())
    }

    pub(super) async fn clustered(&mut self) -> Result<()> {
        let collection = self.database().collection::<Document>(CLUSTERED);
        let document = document(&mut self.rng);
        let filter = doc! { "_id": document.get("_id") };
        match self.rng.random_range(0..3) {
            0 => {
                collection.insert_one(document).await?;
            }
            1 => {
                collection.update_one(filter, modifiers(&mut self.rng)).await?;
            }
            _ => {
                collection.delete_one(filter).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn update(&mut self, upsert: bool) -> Result<()> {
        let filter = doc! { "_id": id(&mut self.rng) };
        let update = modifiers(&mut self.rng);
        self.collection().update_one(filter, update).upsert(upsert).await?;
        Ok(())
    }

    pub(super) async fn update_by_pipeline(&mut self) -> Result<()> {
        let filter = doc! { "_id": id(&mut self.rng) };
        let update = UpdateModifications::Pipeline(pipeline(&mut self.rng));
        self.collection().update_one(filter, update).await?;
        Ok(())
    }

    pub(super) async fn update_many(&mut self) -> Result<()> {
        let filter = doc! { "a": self.rng.random_range(0..9) };
        let update = if self.chance(0.5) {
            doc! { "$set": { "many": self.rng.random_range(0..9) } }
        } else {
            doc! { "$inc": { "count": 1 } }
        };
        self.collection().update_many(filter, update).await?;
        Ok(())
    }

    pub(super) async fn replace(&mut self) -> Result<()> {
        let mut document = document(&mut self.rng);
        let key = document.get("_id").cloned().unwrap_or(Bson::Null);
        if self.chance(0.5) {
            document.remove("_id");
        } else if let Bson::Int32(number) = key {
            // The same number as another type, so that the bytes of the key change.
            document.insert("_id", f64::from(number));
        }
        let upsert = self.chance(0.3);
        self.collection()
            .replace_one(doc! { "_id": key }, document)
            .upsert(upsert)
            .await?;
        Ok(())
    }

    pub(super) async fn find_and_modify(&mut self) -> Result<()> {
        let filter = doc! { "_id": id(&mut self.rng) };
        if self.chance(0.3) {
            self.collection().find_one_and_delete(filter).await?;
        } else {
            let update = modifiers(&mut self.rng);
            self.collection()
                .find_one_and_update(filter, update)
                .upsert(true)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn delete(&mut self) -> Result<()> {
        let filter = doc! { "_id": id(&mut self.rng) };
        self.collection().delete_one(filter).await?;
        Ok(())
    }

    pub(super) async fn delete_many(&mut self) -> Result<()> {
        let filter = doc! { "a": self.rng.random_range(0..9), "count": { "$mod": [3, 0] } };
        self.collection().delete_many(filter).await?;
        Ok(())
    }

    /// Operations that a user may write into the oplog with `applyOps`.
    pub(super) async fn apply_ops(&mut self) -> Result<()> {
        let namespace = format!("{}.{}", self.database().name(), self.collection_name());
        let (by, number) = ("applyOps", self.rng.random_range(0..9));
        // Up to 6.0 operators are logged as they are, and from 8.0 on as a delta. 7.0 takes only deltas.
        let update = if self.server == ServerVersion(7, 0) {
            doc! { "$v": 2, "diff": { "i": { "a": number, "by": by } } }
        } else {
            doc! { "$set": { "by": by, "o.p": number } }
        };
        let operations = vec![
            doc! { "op": "i", "ns": &namespace, "o": { "_id": self.rng.random_range(2000..2020), "by": by } },
            doc! { "op": "u", "ns": &namespace, "o2": { "_id": self.rng.random_range(0..60) }, "o": update },
            doc! { "op": "d", "ns": &namespace, "o": { "_id": self.rng.random_range(2000..2020) } },
        ];
        self.client
            .database("admin")
            .run_command(doc! { "applyOps": operations })
            .await?;
        Ok(())
    }

    /// One command with many documents, as import tools send.
    pub(super) async fn bulk(&mut self) -> Result<()> {
        let start = self.rng.random_range(10_000..1_000_000_i64) * 100;
        let documents: Vec<_> = (0..self.rng.random_range(10..60_i64))
            .map(|number| {
                let mut document = doc! { "_id": start + number };
                document.extend(body(&mut self.rng));
                document
            })
            .collect();
        self.collection().insert_many(documents).await?;
        Ok(())
    }
}
