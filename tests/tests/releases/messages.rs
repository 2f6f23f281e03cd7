//! The messages of the last release, and the log entries of all, keep their bytes and meaning.

use std::fs;

use paxos_core::Message;
use paxos_core::internal::{ClusterEntry, UpkeepMessage, VersionEnvelope};
use paxos_net::internal::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Codec, Hello, HelloAnswer,
    Relay, Response,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::answers::is_kept;
use crate::samples::{NEWEST, from_hex, is_earlier, releases_since_0_2, sample};

#[test]
fn messages_keep_both_encodings() {
    assert_kept(NEWEST, "messages.txt");
}

/// Logs keep their entries for good, unlike the connections of older releases.
#[test]
fn log_entries_of_earlier_releases_keep_their_bytes() {
    for release in releases_since_0_2().filter(is_earlier) {
        assert_kept(release, "log-entries.txt");
    }
}

fn assert_kept(release: &str, file: &str) {
    for line in fs::read_to_string(sample(release, file)).unwrap().lines() {
        let (kind, encodings) = line.split_once(' ').unwrap();
        let (hex, json) = encodings.split_once(' ').unwrap();
        let bytes = if hex == "-" { Vec::new() } else { from_hex(hex) };
        match kind {
            "Hello" => assert_same::<Hello>(&bytes, json),
            "HelloAnswer" => assert_same::<HelloAnswer>(&bytes, json),
            "ClientHello" => assert_same::<ClientHello>(&bytes, json),
            "ClientWelcome" => assert_same::<ClientWelcome>(&bytes, json),
            "ClientRequest" => assert_same::<ClientRequest>(&bytes, json),
            "ClientResponse" => assert_same::<ClientResponse>(&bytes, json),
            "Message" => assert_same::<Message>(&bytes, json),
            "Relay" => assert_same::<Relay>(&bytes, json),
            "ExtendedMessage" => {
                assert_same::<VersionEnvelope<UpkeepMessage>>(&bytes, json);
                let sent: VersionEnvelope<UpkeepMessage> = Codec::Binary.decode(&bytes).unwrap();
                assert_eq!(sent.body.since(), sent.version, "{json}");
            }
            "ExtendedEntry" => {
                assert_same::<VersionEnvelope<ClusterEntry>>(&bytes, json);
                assert_eq!(ClusterEntry::decode(&bytes).expect(json).encode(), bytes);
            }
            "ExtendedCall" => assert_eq!(encoded_again::<Call>(json), json),
            // A response may gain fields.
            "ExtendedResponse" => {
                let new = encoded_again::<Response>(json);
                let is_kept = is_kept(&json.parse().unwrap(), &new.parse().unwrap());
                assert!(is_kept, "{json}\n{new}");
            }
            _ => panic!("unknown type: {line}"),
        }
    }
}

fn encoded_again<T: Serialize + DeserializeOwned>(json: &str) -> String {
    serde_json::to_string(&serde_json::from_str::<T>(json).expect(json)).unwrap()
}

fn assert_same<T: Serialize + DeserializeOwned>(bytes: &[u8], json: &str) {
    let from_binary: T = Codec::Binary.decode(bytes).expect(json);
    assert_eq!(String::from_utf8(Codec::Json.encode(&from_binary)).unwrap(), json);
    let from_json: T = Codec::Json.decode(json.as_bytes()).expect(json);
    assert_eq!(Codec::Binary.encode(&from_json), bytes, "{json}");
}
