//! What the xtask commands share with the tests: real mongods, emulators of S3 and Azure, the genuine mongorestore,
//! `headwater` binaries of older commits, and the generated files for monitoring.

pub mod azure_double;
pub mod builds;
pub mod clients;
mod conda;
pub mod mongod;
pub mod monitoring;
pub mod s3_double;
pub mod tools;
