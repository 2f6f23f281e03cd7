//! The random choices of a QUIC endpoint, among them its connection ids.

use std::time::Duration;

use paxos_core::Random;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};

use crate::transport::network::Entropy;

/// The length of an id, as in the generators of quinn. One half is random, the other is the mark.
const ID_BYTES: usize = 8;

/// Makes all choices of an endpoint follow from a seeded `entropy`, and does nothing otherwise. An
/// endpoint recognises the connection ids of earlier ones with the same `mark`.
pub(crate) fn seed_endpoint(config: &mut quinn::EndpointConfig, entropy: &Entropy, mark: u32) {
    let Some(seed) = entropy.quic_seed() else { return };
    config.rng_seed(Some(seed));
    let random = Random::new(seed.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)));
    let mark = mark.to_le_bytes();
    config.cid_generator(move || Box::new(SeededIds { random: random.clone(), mark }));
}

/// The generators of quinn ignore the seed, and draw only 24 bits. A restarted node would sometimes
/// repeat the id of an old connection, and then not reset that connection.
struct SeededIds {
    random: Random,
    mark: [u8; ID_BYTES / 2],
}

impl ConnectionIdGenerator for SeededIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = self.random.draw().to_le_bytes();
        id[ID_BYTES / 2..].copy_from_slice(&self.mark);
        ConnectionId::new(&id)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if id.ends_with(&self.mark) { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
