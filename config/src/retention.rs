//! A change of retention as people write it, in flags and in files.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use headwater_model::retention::{PERIODS, Period, RetentionChange, Unit};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::quantity::{days, hours, months, weeks, years};

/// The parser for periods in a unit.
pub fn parser(unit: Unit) -> fn(&str) -> Result<u32, String> {
    match unit {
        Unit::Hours => hours,
        Unit::Days => days,
        Unit::Weeks => weeks,
        Unit::Months => months,
        Unit::Years => years,
    }
}

/// The key `retention` of a file, with values that are not parsed yet.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WrittenRetention<T>(BTreeMap<PeriodName, T>);

impl<T> WrittenRetention<T> {
    /// Parses each value that is there.
    pub fn parse(&self, parse: impl Fn(&Period, &T) -> Result<Option<u32>, String>) -> Result<RetentionChange, String> {
        let mut change = RetentionChange::default();
        for period in PERIODS {
            if let Some(value) = self.0.get(&PeriodName(period.name)) {
                change.set(period, parse(period, value)?);
            }
        }
        Ok(change)
    }
}

/// A misspelt name is rejected while the file is read, so that the error has its line.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
struct PeriodName(&'static str);

impl<'de> Deserialize<'de> for PeriodName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| PERIODS.iter().map(|period| period.name).collect());

        let written = String::deserialize(deserializer)?;
        match NAMES.iter().find(|name| **name == written) {
            Some(name) => Ok(PeriodName(name)),
            None => Err(D::Error::unknown_field(&written, &NAMES)),
        }
    }
}
