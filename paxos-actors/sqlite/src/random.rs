//! The sources of `random()` and `randomblob()`.

use paxos_actors::Context;
use paxos_core::internal::{RandomStream, Seed};
use twox_hash::XxHash3_64;

/// Where the random bytes of one call come from.
pub(crate) enum RandomSource {
    /// A command, a migration or a hook that writes. Every replica has the same stream.
    Secret(RandomStream),
    /// The same in a slot without a seed, and a hook that only reads. Each number is the hash of a
    /// counter.
    ///
    /// Invariant: these numbers never change, because old logs must give the same ones.
    Counter(u64),
    /// A query, which only one node runs.
    System,
}

impl RandomSource {
    /// The source for a call that writes. It takes its key from the context, so that two hooks in
    /// one slot get different bytes.
    pub(crate) fn of_call(context: &mut Context<'_>) -> Self {
        let mut seed = Seed::default();
        if context.fill_random(&mut seed.0).is_ok() {
            return Self::Secret(RandomStream::new(seed));
        }
        let date = context.date().unwrap_or_default().as_micros() as u64;
        let parts = [context.slot.0, context.index.into(), context.session.0, context.time.0, date];
        Self::Counter(XxHash3_64::oneshot(parts.map(u64::to_le_bytes).as_flattened()))
    }

    pub(crate) fn fill(&mut self, bytes: &mut [u8]) -> Result<(), getrandom::Error> {
        match self {
            Self::Secret(stream) => stream.fill(bytes),
            Self::Counter(counter) => {
                for chunk in bytes.chunks_mut(8) {
                    *counter = counter.wrapping_add(1);
                    let word = XxHash3_64::oneshot(&counter.to_le_bytes()).to_le_bytes();
                    chunk.copy_from_slice(&word[..chunk.len()]);
                }
            }
            Self::System => getrandom::fill(bytes)?,
        }
        Ok(())
    }
}

impl Default for RandomSource {
    fn default() -> Self {
        Self::Counter(0)
    }
}
