//! The messages of each release keep their bytes and their meaning.

use std::fs;

use paxos_core::Message;
use paxos_net::Codec;
use paxos_net::protocol::{
    ClientHello, ClientRequest, ClientResponse, ClientWelcome, Hello, HelloAnswer, Relay,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::samples::{FIRST, releases, sample};

#[test]
fn messages_keep_both_encodings() {
    for release in releases() {
        for line in fs::read_to_string(sample(release, "messages.txt")).unwrap().lines() {
            let (kind, encodings) = line.split_once(' ').unwrap();
            let (hex, json) = encodings.split_once(' ').unwrap();
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let bytes: Vec<_> = (0..hex.len()).step_by(2).map(byte).collect();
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
                _ => panic!("unknown type: {line}"),
            }
        }
    }
}

fn assert_same<T: Serialize + DeserializeOwned>(bytes: &[u8], json: &str) {
    let from_binary: T = Codec::Binary.decode(bytes).expect(json);
    assert_eq!(String::from_utf8(Codec::Json.encode(&from_binary)).unwrap(), json);
    let from_json: T = Codec::Json.decode(json.as_bytes()).expect(json);
    assert_eq!(Codec::Binary.encode(&from_json), bytes, "{json}");
}
