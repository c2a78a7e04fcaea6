//! Encryption at rest, per deployment.
//!
//! * [`mod@format`]: the format of a sealed object; [`SealedObjects`]: a backing store in which every object is sealed.
//! * [`Secret`], [`DataKey`], [`MasterKey`]: keys in memory.
//! * [`wrapping`]: a data key that is encrypted with a master key; [`record`]: where it is stored.
//! * [`Keyring`]: the data keys of this process; [`MasterKeys`]: the source of master keys; [`key_file`]: a file of
//!   them.
//!
//! AES-256-GCM is that of AWS-LC, which is in the process for TLS anyway and has assembly for every common processor.
//! It does not erase its key schedules. Each schedule belongs to one write of one object; the keys from which they are
//! derived are erased ([`Secret`]).

pub mod format;
pub mod key_file;
mod keyring;
mod objects;
pub mod record;
mod secret;
pub mod wrapping;

pub use keyring::{KeyError, Keyring, KnownKeys, MasterKeys};
pub use objects::SealedObjects;
pub use secret::{DataKey, MasterKey, Secret};
