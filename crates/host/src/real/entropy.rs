//! The system's entropy.

use rand::TryRng;
use rand::rngs::SysRng;

use crate::Entropy;

/// The system's entropy, fit for keys.
#[derive(Clone, Copy, Debug)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        if let Err(error) = SysRng.try_fill_bytes(bytes) {
            // Guessable keys or ids would be worse than a process that ends.
            tracing::error!(%error, "the system provides no random numbers");
            std::process::abort();
        }
    }
}
