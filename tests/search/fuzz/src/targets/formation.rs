//! The variables of a host with a list of peers, the answer of a waiting one, and an order to it.

use paxos_actors::internal::SettingsLayer;
use paxos_net::internal::{
    Codec, FormationTerms, FoundingOrder, FoundingStance, OrderAnswer, WaitingPeer,
};
use paxos_net::{ClusterSecret, Credentials, PeerList};

const PEERS: &str = "H2:7400, h1.example.org.:7400 [::1]:1,10.0.0.1:07400";
const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";

/// A list or a credential is the same after it is printed and read again. No error quotes a secret.
pub fn parse(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let peers = text.parse::<PeerList>().inspect(|peers| {
        assert_eq!(peers.to_string().parse().as_ref(), Ok(peers));
    });
    let credentials = Credentials::from_line(&text).inspect(|credentials| {
        let again =
            Credentials::from_line(&credentials.to_line()).expect("a written line is valid");
        assert_eq!(again.identity(), credentials.identity());
    });
    let secret = text.parse::<ClusterSecret>().inspect_err(|error| {
        assert!(!error.contains(&SECRET[..8]));
    });
    peers.is_ok()
        | credentials.is_ok()
        | secret.is_ok()
        | SettingsLayer::parse(&text).is_ok()
        | Codec::Json.decode::<WaitingPeer>(input).is_ok()
        | Codec::Json.decode::<FoundingOrder>(input).is_ok()
        | Codec::Json.decode::<OrderAnswer>(input).is_ok()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let terms = FormationTerms {
        peers: PEERS.parse().expect("the list is valid"),
        service: "counter".to_owned(),
        policy: "fixed".to_owned(),
        restores: false,
    };
    let order = FoundingOrder {
        peers: terms.peers.clone(),
        service: terms.service.clone(),
        backup_of: None,
    };
    let answer = OrderAnswer::Refused { reason: "has damaged data".to_owned(), exit_code: 78 };
    let stance = FoundingStance { obstacle: Some("has damaged data".to_owned()), date_s: 1 };
    let waiting = WaitingPeer::new("h2:7400".to_owned(), 7, terms, stance, String::new());
    vec![
        PEERS.into(),
        format!("{SECRET},{SECRET}").into(),
        super::credentials().to_line().into(),
        "priority = 2\nlease = '1s'\n[election]\npolicy = 'phi'".into(),
        "{ phase1 = 3, phase2 = 1, snapshots.keep = 3 }".into(),
        Codec::Json.encode(&waiting).to_vec(),
        Codec::Json.encode(&order).to_vec(),
        Codec::Json.encode(&answer).to_vec(),
    ]
}
