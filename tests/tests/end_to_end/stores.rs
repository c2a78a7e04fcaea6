//! Directories, buckets and MongoDB as backing stores, also when they fail.

mod backends;
mod conformance;
mod directories;
mod health;
mod promises;
mod requests;
mod restricted;
mod rights;
