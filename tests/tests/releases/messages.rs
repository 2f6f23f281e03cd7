//! The messages of each release keep their bytes and their meaning.

use std::fs;

use paxos_core::{ExtendedEntry, ExtendedMessage, Message, VersionEnvelope};
use paxos_net::protocol::{
    ClientHello, ClientRequest, ClientResponse, ClientWelcome, Hello, HelloAnswer, Relay,
};
use paxos_net::{Codec, ExtendedCall, ExtendedResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::answers::is_kept;
use crate::samples::{FIRST, releases, sample};

#[test]
fn messages_keep_both_encodings() {
    for release in releases() {
        for line in fs::read_to_string(sample(release, "messages.txt")).unwrap().lines() {
            let (kind, encodings) = line.split_once(' ').unwrap();
            let (hex, json) = encodings.split_once(' ').unwrap();
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let digits = if hex == "-" { 0 } else { hex.len() };
            let bytes: Vec<_> = (0..digits).step_by(2).map(byte).collect();
            match kind {
                // A node of the first release must not be mistaken for a later one.
                "Hello" if release == FIRST => {
                    assert!(Codec::Binary.decode::<Hello>(&bytes).is_err())
                }
                "Hello" => assert_same::<Hello>(&bytes, json),
                "HelloAnswer" => assert_same::<HelloAnswer>(&bytes, json),
                "ClientHello" => assert_same::<ClientHello>(&bytes, json),
                "ClientWelcome" => assert_same::<ClientWelcome>(&bytes, json),
                "ClientRequest" => assert_same::<ClientRequest>(&bytes, json),
                "ClientResponse" => assert_same::<ClientResponse>(&bytes, json),
                "Message" => assert_same::<Message>(&bytes, json),
                "Relay" => assert_same::<Relay>(&bytes, json),
                "ExtendedMessage" => {
                    assert_same::<VersionEnvelope<ExtendedMessage>>(&bytes, json);
                    let sent: VersionEnvelope<ExtendedMessage> =
                        Codec::Binary.decode(&bytes).unwrap();
                    assert_eq!(sent.body.since(), sent.version, "{json}");
                }
                "ExtendedEntry" => {
                    assert_same::<VersionEnvelope<ExtendedEntry>>(&bytes, json);
                    assert_eq!(ExtendedEntry::decode(&bytes).expect(json).encode(), bytes);
                }
                "ExtendedCall" => assert_eq!(encoded_again::<ExtendedCall>(json), json),
                // A response may gain fields.
                "ExtendedResponse" => {
                    let new = encoded_again::<ExtendedResponse>(json);
                    let is_kept = is_kept(&json.parse().unwrap(), &new.parse().unwrap());
                    assert!(is_kept, "{json}\n{new}");
                }
                _ => panic!("unknown type: {line}"),
            }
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
