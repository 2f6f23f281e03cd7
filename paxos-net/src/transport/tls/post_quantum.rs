//! X25519MLKEM768, the key exchange that browsers and the default provider of rustls prefer.
//!
//! `ring` lacks it, and would use P-384, which is slower and not post-quantum. So this file
//! combines the X25519 of `ring` with `ml-kem`. In each key share and in the secret, the bytes of
//! ML-KEM come first.

use ml_kem::ml_kem_768::{Ciphertext, DecapsulationKey, EncapsulationKey};
use ml_kem::{Decapsulate, Encapsulate, Kem, KeyExport, MlKem768, TryKeyInit};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const CURVE_SHARE_BYTES: usize = 32;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
pub(super) struct X25519MlKem768;

/// What the dialing side keeps until the answer arrives.
struct OfferedKeys {
    kem: DecapsulationKey,
    curve: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let curve = X25519.start()?;
        let (kem, public_key) = MlKem768::generate_keypair();
        let share = [&public_key.to_bytes(), curve.pub_key()].concat();
        Ok(Box::new(OfferedKeys { kem, curve, share }))
    }

    fn start_and_complete(&self, offer: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (public_key, curve_share) = split(offer)?;
        let public_key = EncapsulationKey::new_from_slice(public_key).or(Err(INVALID_SHARE))?;
        let curve = X25519.start_and_complete(curve_share)?;
        let (ciphertext, kem_secret) = public_key.encapsulate();
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext, curve.pub_key.as_slice()].concat(),
            secret: joined(&kem_secret, &curve.secret),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

impl ActiveKeyExchange for OfferedKeys {
    fn complete(self: Box<Self>, answer: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, curve_share) = split(answer)?;
        let ciphertext = Ciphertext::try_from(ciphertext).or(Err(INVALID_SHARE))?;
        let curve_secret = self.curve.complete(curve_share)?;
        Ok(joined(&self.kem.decapsulate(&ciphertext), &curve_secret))
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

fn split(share: &[u8]) -> Result<(&[u8], &[u8; CURVE_SHARE_BYTES]), Error> {
    share.split_last_chunk().ok_or(INVALID_SHARE)
}

fn joined(kem_secret: &[u8], curve_secret: &SharedSecret) -> SharedSecret {
    [kem_secret, curve_secret.secret_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_the_same_new_secret() {
        let exchange = || {
            let offer = X25519MlKem768.start().unwrap();
            let answer = X25519MlKem768.start_and_complete(offer.pub_key()).unwrap();
            assert_eq!([offer.pub_key().len(), answer.pub_key.len()], [1216, 1120]);
            let secret = offer.complete(&answer.pub_key).unwrap();
            assert_eq!(secret.secret_bytes(), answer.secret.secret_bytes());
            secret.secret_bytes().to_vec()
        };
        let first = exchange();
        let second = exchange();
        assert_eq!(first.len(), 64);
        assert_ne!(first[..32], second[..32]);
        assert_ne!(first[32..], second[32..]);
    }

    /// Shares of a wrong length, and one with a low-order point.
    fn spoiled(share: &[u8]) -> [Vec<u8>; 5] {
        let (kem, curve) = split(share).unwrap();
        [
            vec![],
            curve.to_vec(),
            share[1..].to_vec(),
            [&[0], share].concat(),
            [kem, &[0; 32]].concat(),
        ]
    }

    #[test]
    fn invalid_offers_are_refused() {
        let valid = X25519MlKem768.start().unwrap().pub_key().to_vec();
        let out_of_range = [&[0xff; 3], &valid[3..]].concat();
        for offer in spoiled(&valid).into_iter().chain([out_of_range]) {
            assert_eq!(X25519MlKem768.start_and_complete(&offer).err(), Some(INVALID_SHARE));
        }
    }

    #[test]
    fn invalid_answers_are_refused() {
        let offer = X25519MlKem768.start().unwrap();
        let valid = X25519MlKem768.start_and_complete(offer.pub_key()).unwrap().pub_key;
        for answer in spoiled(&valid) {
            let offer = X25519MlKem768.start().unwrap();
            assert_eq!(offer.complete(&answer).err(), Some(INVALID_SHARE));
        }
    }
}
