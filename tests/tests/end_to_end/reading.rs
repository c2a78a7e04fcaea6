//! The commands that read the past, against real servers.

mod guards;
mod open;
mod questions;
mod rewind;
mod sharded;
mod stalled;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::Database;
use serde_json::Value;

use crate::setup::orders::{Shop, ask, instant, pick, refused, relaxed, text};
