//! Time-series collections, in which the server combines measurements into buckets.

use anyhow::{Result, ensure};
use bson::{DateTime, Document, doc};
use rand::RngExt;

use super::Writer;

/// The time-series collection of each database.
pub const SERIES: &str = "weather";

/// Creates the collection. The expiry is far in the future, so that nothing expires while a test runs.
pub fn create_series() -> Document {
    let options = doc! { "timeField": "at", "metaField": "station", "granularity": "minutes" };
    doc! { "create": SERIES, "timeseries": options, "expireAfterSeconds": 1_000_000_000_i64 }
}

impl Writer {
    pub(super) async fn measure(&mut self) -> Result<()> {
        let database = self.database();
        if self.spec.ddl {
            // An insert would create an ordinary collection of that name.
            let names = database.list_collection_names().await?;
            ensure!(names.iter().any(|name| name == SERIES), "the series is dropped");
        }
        let measurements: Vec<_> = (0..self.rng.random_range(1..6)).map(|_| self.measurement()).collect();
        database
            .collection::<Document>(SERIES)
            .insert_many(measurements)
            .await?;
        Ok(())
    }

    fn measurement(&mut self) -> Document {
        let at = DateTime::from_millis(1_790_000_000_000 + self.rng.random_range(0..100_000_000));
        doc! { "at": at, "station": self.rng.random_range(0..3), "t": self.rng.random::<f64>(), "note": "dry" }
    }
}
