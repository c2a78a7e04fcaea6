//! Combines flags, environment and settings file into validated [`Settings`].
//!
//! The order of precedence is flag, environment, file, default. The file is YAML and looks like `mongod.conf`;
//! `headwater.example.yaml` beside this crate shows every key. This crate reads neither files nor the environment: the
//! program passes their contents in. Begin with [`Settings::resolve`].
//!
//! - [`keys`]: the table of keys, with the environment variable of each.
//! - [`file`](mod@file): parses a settings file into values with line numbers.
//! - [`paths`]: where the files are that a settings file names.
//! - [`yaml`]: what all YAML files of the program share.
//! - [`quantity`]: durations and byte counts as people write them.
//! - [`channels`]: the settings of channels that notify people of alerts.
//! - [`copies`]: the list of second copies.
//! - [`settings`]: the result, and how it is combined and checked.

pub mod channels;
pub mod copies;
pub mod file;
pub mod keys;
pub mod paths;
pub mod quantity;
pub mod retention;
pub mod settings;
pub mod sign_in;
mod suggest;
pub mod yaml;

pub use settings::{MasterKeySource, Settings, SettingsError, Sources, Tls, agent_read_rate, max_cores};
