//! Prints samples of all messages of the release that it is built with, one per line: the type, the
//! binary encoding in hex, and the JSON encoding. Extended calls and responses are JSON with either
//! codec, and have `-` in the place of the binary encoding.
//!
//! It changes bytes at random, and keeps each message that has a field or variant in a new place.

use std::collections::BTreeSet;

use paxos_core::{
    ClusterId, ExtendedEntry, ExtendedMessage, FrameworkVersion, Membership, Message, NodeId,
    Random, VersionEnvelope,
};
use paxos_net::protocol::{
    ClientHello, ClientRequest, ClientResponse, ClientWelcome, Hello, HelloAnswer, Relay,
};
use paxos_net::{Codec, ExtendedCall, ExtendedResponse, NodeDetails, Versions};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const ATTEMPTS: usize = 200_000;
const PAYLOADS: [&str; 5] = ["bytes", "command", "query", "answer", "Replied"];
/// Other short texts are parts of random strings.
const SHORT_NAMES: [&str; 7] = ["Fix", "Run", "Map", "U8", "I8", "F32", "F64"];

fn main() {
    record::<Hello>("Hello", usize::MAX);
    record::<HelloAnswer>("HelloAnswer", usize::MAX);
    record::<ClientHello>("ClientHello", usize::MAX);
    record::<ClientWelcome>("ClientWelcome", usize::MAX);
    record::<ClientRequest>("ClientRequest", usize::MAX);
    record::<ClientResponse>("ClientResponse", usize::MAX);
    record::<Message>("Message", usize::MAX);
    // A relay contains requests and responses, which have their own samples.
    record::<Relay>("Relay", 2);

    for message in search::<ExtendedMessage>(usize::MAX) {
        print("ExtendedMessage", &VersionEnvelope::new(message.since(), message));
    }
    for mut entry in search::<ExtendedEntry>(usize::MAX) {
        if let ExtendedEntry::Upgrade(version) = &mut entry {
            *version = FrameworkVersion::LATEST;
        }
        print("ExtendedEntry", &VersionEnvelope::new(entry.since(), entry));
    }
    for call in search::<ExtendedCall>(usize::MAX) {
        println!("ExtendedCall - {}", json(&call));
    }
    for response in search::<ExtendedResponse>(usize::MAX).into_iter().chain([network_details()]) {
        println!("ExtendedResponse - {}", json(&response));
    }
}

/// Random bytes would not form the options of the election in these details.
fn network_details() -> ExtendedResponse {
    let network = r#"{"links": {"2": {}}, "election": {"phi": {"min_deviation": "10ms"}},
        "lease": {"secs": 1, "nanos": 2}, "settings": {"key": "value"}}"#;
    let mut details = NodeDetails::new(Versions::of_this_program(1));
    details.network = serde_json::from_str(network).expect("the other fields have defaults");
    ExtendedResponse::Details(details)
}

fn record<T: Serialize + DeserializeOwned>(name: &str, depth: usize) {
    search::<T>(depth).iter().for_each(|message| print(name, message));
}

fn print(name: &str, message: &impl Serialize) {
    let bytes = Codec::Binary.encode(message);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    println!("{name} {hex} {}", json(message));
}

fn json(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("a message has both encodings")
}

/// Messages that together have every field and variant, down to this depth.
fn search<T: Serialize + DeserializeOwned>(depth: usize) -> Vec<T> {
    let voters = [(NodeId(1), "h1:7400".to_owned())];
    let membership = Membership::of_voters(voters).expect("one voter is valid");
    // Random bytes would not form these values.
    let words = [Codec::Binary.encode(&ClusterId(0xfeed)), Codec::Binary.encode(&membership)];
    let mut random = Random::new(1);
    let mut samples = vec![Vec::new()];
    let mut messages = Vec::new();
    let mut seen = BTreeSet::new();
    for _ in 0..ATTEMPTS {
        let mut bytes: Vec<u8> = samples[random.below(samples.len() as u64) as usize].clone();
        bytes.truncate(random.below(bytes.len() as u64 + 1) as usize);
        let word_share = random.below(2) * 3;
        for _ in 0..80 {
            match random.below(10) {
                draw if draw < word_share => bytes.extend(&words[random.below(2) as usize]),
                8.. => bytes.push(random.below(16) as u8),
                _ => bytes.push(random.below(2) as u8),
            }
        }
        let Ok(message) = postcard::from_bytes::<T>(&bytes) else { continue };
        let known = seen.len();
        add_paths(
            &serde_json::from_str(&json(&message)).expect("it is JSON"),
            "",
            depth,
            &mut seen,
        );
        if seen.len() > known {
            samples.push(Codec::Binary.encode(&message));
            messages.push(message);
        }
    }
    messages
}

/// Adds the path of each field and variant.
fn add_paths(value: &Value, path: &str, depth: usize, seen: &mut BTreeSet<String>) {
    let extended = |word: &str| {
        let is_word =
            word.len() > 3 && word.chars().all(|it| it.is_alphabetic() || "_-".contains(it));
        let is_name = is_word || SHORT_NAMES.contains(&word);
        format!("{path}/{}", if is_name { word } else { "" })
    };
    seen.insert(path.to_owned());
    match value {
        _ if depth == 0 => {}
        Value::Object(fields) => {
            fields
                .iter()
                .for_each(|(key, value)| add_paths(value, &extended(key), depth - 1, seen));
        }
        Value::Array(items) => items.iter().for_each(|item| add_paths(item, path, depth, seen)),
        // Payloads in base64 are no names of variants.
        Value::String(_) if PAYLOADS.iter().any(|field| path.ends_with(field)) => {}
        Value::String(text) => drop(seen.insert(extended(text))),
        _ => {}
    }
}
