//! Randomness.

/// A source of random bytes.
///
/// The real source is fit for keys; a simulated one is deterministic, from its seed. It never fails: a process that
/// gets no entropy is ended.
pub trait Entropy: Send + Sync {
    /// Fills all of `bytes`.
    fn fill(&self, bytes: &mut [u8]);
}

impl dyn Entropy + '_ {
    /// A random number.
    pub fn number(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}
