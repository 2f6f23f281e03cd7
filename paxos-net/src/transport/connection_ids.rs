//! The random choices of a QUIC endpoint, among them its connection ids.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::Random;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};
use ring::hkdf;

use crate::transport::network::Entropy;

/// The length of an id, as in the generators of quinn. A random half precedes the suffix.
const ID_BYTES: usize = 8;

/// The length of the id with which a dial begins, as in quinn.
const FIRST_ID_BYTES: usize = 20;

/// Makes all choices of an endpoint follow from a seeded `entropy`, and does nothing otherwise. An
/// endpoint recognises the connection ids of earlier ones with the same `suffix`.
pub(crate) fn seed_endpoint(config: &mut quinn::EndpointConfig, entropy: &Entropy, suffix: u32) {
    let Some(seed) = entropy.quic_seed() else { return };
    config.rng_seed(Some(seed));
    let random = sequence_of(seed);
    let suffix = suffix.to_le_bytes();
    config.cid_generator(move || Box::new(SeededIds { random: random.clone(), suffix }));
}

/// Makes retry packets follow from a seeded `entropy`, and does nothing otherwise. They are not
/// encrypted, and a closed connection of quinn reads their token as frames. A token depends on the
/// key of the listener, and on the first id of the dial.
pub(crate) fn seed_tokens(config: &mut quinn::ServerConfig, entropy: &Entropy) {
    let Some(seed) = entropy.quic_seed() else { return };
    config.token_key(Arc::new(hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&seed)));
}

/// See [`seed_tokens`].
pub(crate) fn seed_first_ids(config: &mut quinn::ClientConfig, entropy: &Entropy) {
    let Some(seed) = entropy.quic_seed() else { return };
    let random = Mutex::new(sequence_of(seed));
    config.initial_dst_cid_provider(Arc::new(move || {
        let mut random = random.lock();
        ConnectionId::new(&[0; FIRST_ID_BYTES].map(|_| random.draw() as u8))
    }));
}

fn sequence_of(seed: [u8; 32]) -> Random {
    Random::new(seed.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)))
}

/// The generators of quinn ignore the seed, and draw only 24 bits. A restarted node would sometimes
/// repeat the id of an old connection, and then not reset that connection.
struct SeededIds {
    random: Random,
    suffix: [u8; ID_BYTES / 2],
}

impl ConnectionIdGenerator for SeededIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = self.random.draw().to_le_bytes();
        id[ID_BYTES / 2..].copy_from_slice(&self.suffix);
        ConnectionId::new(&id)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if id.ends_with(&self.suffix) { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
