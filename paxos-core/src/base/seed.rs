//! Random bytes that follow from a secret, so that every replica computes the same ones.
//!
//! The seed is the key of the cipher, and the slot and the call are its nonce. So a replay, and a
//! repeat after a rollback of SQLite, get the same bytes without a state that changes with each
//! call.

use std::fmt;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

/// Each call in a slot has a part of the stream with 2^36 words of 4 bytes.
const CALL_SHIFT: u32 = 36;

/// The key of a [`RandomStream`]. `Debug` does not show it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed(pub [u8; 32]);

/// A position in the output of ChaCha20.
///
/// Invariant: these bytes never change, because old logs must give the same numbers.
#[derive(Clone, Copy, Debug)]
pub struct RandomStream {
    seed: Seed,
    slot: u64,
    call: u32,
    words: u64,
}

impl RandomStream {
    /// The bytes of a seed that has only one user.
    pub fn new(seed: Seed) -> Self {
        Self::of_call(seed, 0, 0)
    }

    /// The bytes for one call in one slot. No other call gets any of them.
    pub(crate) fn of_call(seed: Seed, slot: u64, call: u32) -> Self {
        RandomStream { seed, slot, call, words: 0 }
    }

    /// Takes the next bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        let mut generator = ChaCha20Rng::from_seed(self.seed.0);
        generator.set_stream(self.slot);
        generator.set_word_pos((u128::from(self.call) << CALL_SHIFT) + u128::from(self.words));
        generator.fill_bytes(bytes);
        self.words += bytes.len().div_ceil(4) as u64;
    }

    /// Takes the next bytes as a seed. It reveals neither this stream nor its other seeds.
    pub(crate) fn next_seed(&mut self) -> Seed {
        let mut seed = Seed::default();
        self.fill(&mut seed.0);
        seed
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(stream: &mut RandomStream) -> [u8; 8] {
        let mut bytes = [0; 8];
        stream.fill(&mut bytes);
        bytes
    }

    #[test]
    fn the_stream_is_that_of_chacha20() {
        // RFC 8439, appendix A.1: the first test vector, and the fifth with a nonce that ends in 2.
        let mut stream = RandomStream::new(Seed::default());
        assert_eq!(draw(&mut stream), [0x76, 0xb8, 0xe0, 0xad, 0xa0, 0xf1, 0x3d, 0x90]);
        assert_eq!(draw(&mut stream), [0x40, 0x5d, 0x6a, 0xe5, 0x53, 0x86, 0xbd, 0x28]);
        let mut stream = RandomStream::of_call(Seed::default(), 2 << 56, 0);
        assert_eq!(draw(&mut stream), [0xc2, 0xc6, 0x4d, 0x37, 0x8c, 0xd5, 0x36, 0x37]);
    }
}
