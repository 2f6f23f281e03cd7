//! Both codecs: decoded messages equal the encoded ones, and the encodings never change.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use paxos_core::internal::{
    AcceptedValue, AcceptorOptions, BATCH_MAX, Batch, ClusterId, ElectionMessage, Heartbeat,
    LearnerOptions, Manifest, Operation, Origin, Outcome, Promise, Reconfigure, SnapshotMessage,
    Synced,
};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{
    AcceptorMessage, Ballot, LearnerMessage, Membership, Message, NodeId, ProposerMessage,
    ReadLevel, SessionId, Slot, Time, Value,
};
use paxos_net::internal::{CLIENT_FRAME_MAX, Codec, PEER_FRAME_MAX, frame};
use paxos_net::internal::{
    Call, ClientRequest, ClientResponse, ClientWelcome, Forwarded, Hello, HelloAnswer, PeerRefusal,
    Relay, Response, Unavailable,
};
use paxos_net::protocol::Refused;
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn ballots() -> impl Strategy<Value = Ballot> {
    any::<(u64, u64, u64)>().prop_map(|(round, node, incarnation)| Ballot {
        round,
        node: NodeId(node),
        incarnation,
    })
}

fn slots() -> impl Strategy<Value = Slot> {
    any::<u64>().prop_map(Slot)
}

fn payloads() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..100).prop_map(Bytes::from)
}

fn values() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Noop),
        (any::<u64>(), payloads()).prop_map(|(stamp, bytes)| Value::Commands(Batch {
            stamp: Time(stamp),
            by: paxos_core::Ballot::ZERO,
            bytes
        })),
        (slots(), prop::collection::btree_map(any::<u64>().prop_map(NodeId), ".{0,20}", 1..4))
            .prop_map(|(base, addresses)| {
                let membership = Membership::of_voters(addresses).unwrap();
                let origin = Origin { node: NodeId(1), incarnation: 2, number: 3 };
                let by = "admin/ada".to_owned();
                Value::Reconfigure(Box::new(Reconfigure { base, membership, origin, by }))
            }),
    ]
}

fn acceptor_messages() -> impl Strategy<Value = Message> {
    prop_oneof![
        (ballots(), slots(), prop::option::of(ballots())).prop_map(|(ballot, first, given_up)| {
            AcceptorMessage::Prepare { ballot, first, given_up }
        }),
        (ballots(), slots(), values()).prop_map(|(ballot, slot, value)| AcceptorMessage::Accept {
            ballot,
            slot,
            value
        }),
        (ballots(), any::<u64>())
            .prop_map(|(ballot, round)| AcceptorMessage::Confirm { ballot, round }),
    ]
    .prop_map(Message::Acceptor)
}

fn proposer_messages() -> impl Strategy<Value = Message> {
    let accepted = (slots(), ballots(), values()).prop_map(|(slot, ballot, value)| AcceptedValue {
        slot,
        ballot,
        value,
    });
    let accepted = prop::collection::vec(accepted, 0..4);
    prop_oneof![
        (ballots(), slots(), prop::option::of(slots()), slots(), accepted).prop_map(
            |(ballot, first, next, trimmed, accepted)| {
                ProposerMessage::Promise(Promise { ballot, first, next, trimmed, accepted })
            }
        ),
        (ballots(), ballots())
            .prop_map(|(ballot, promised)| ProposerMessage::Nack { ballot, promised }),
        (ballots(), any::<u64>(), any::<bool>()).prop_map(|(ballot, round, granted)| {
            ProposerMessage::Confirmed { ballot, round, granted }
        }),
    ]
    .prop_map(Message::Proposer)
}

fn learner_messages() -> impl Strategy<Value = Message> {
    let chosen = prop::collection::vec((ballots(), values()), 0..4);
    prop_oneof![
        (ballots(), slots()).prop_map(|(ballot, slot)| LearnerMessage::Accepted { ballot, slot }),
        (ballots(), slots(), prop::option::of(values()))
            .prop_map(|(ballot, slot, value)| LearnerMessage::Chosen { ballot, slot, value }),
        slots().prop_map(|first| LearnerMessage::Fetch { first }),
        (slots(), chosen, slots(), prop::option::of(slots())).prop_map(
            |(first, chosen, end, snapshot)| LearnerMessage::Fill { first, chosen, end, snapshot }
        ),
    ]
    .prop_map(Message::Learner)
}

fn election_messages() -> impl Strategy<Value = Message> {
    let ballot = || prop::option::of(ballots());
    prop_oneof![
        (any::<(u64, u64, u64)>(), ballot(), ballot(), slots()).prop_map(
            |((incarnation, sequence, sent), leading, leader, next)| {
                let sent = Time(sent);
                ElectionMessage::Heartbeat(Heartbeat {
                    incarnation,
                    sequence,
                    sent,
                    leading,
                    leader,
                    next,
                    snapshot_end: Slot(0),
                    can_lead: true,
                    ..Heartbeat::default()
                })
            }
        ),
        ballots().prop_map(|ballot| ElectionMessage::TimeoutNow { ballot }),
    ]
    .prop_map(Message::Election)
}

proptest! {
    #[test]
    fn every_decoded_message_equals_the_encoded_one(
        message in prop_oneof![
            acceptor_messages(),
            proposer_messages(),
            learner_messages(),
            election_messages(),
        ],
    ) {
        for codec in [Codec::Binary, Codec::Json] {
            let bytes = codec.encode(&message);
            prop_assert_eq!(codec.decode::<Message>(&bytes), Ok(message.clone()));
            prop_assert!(codec.decode::<Message>(&bytes[..bytes.len() - 1]).is_err());
            let mut longer = bytes;
            longer.push(b'x');
            prop_assert!(codec.decode::<Message>(&longer).is_err());
        }
    }

    #[test]
    fn no_bytes_make_the_decoder_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        for codec in [Codec::Binary, Codec::Json] {
            codec.decode::<Message>(&bytes).ok();
            codec.decode::<Relay>(&bytes).ok();
            codec.decode::<ClientRequest>(&bytes).ok();
            codec.decode::<ClientResponse>(&bytes).ok();
            codec.decode::<HelloAnswer>(&bytes).ok();
        }
    }
}

const BALLOT: Ballot = Ballot { round: 3, node: NodeId(2), incarnation: 1 };

fn batch() -> Value {
    Value::Commands(Batch {
        stamp: Time(300),
        by: Ballot { round: 2, node: NodeId(1), incarnation: 1 },
        bytes: Bytes::from_static(b"hello"),
    })
}

fn golden<T>(value: &T, binary: &[u8], json: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let text = String::from_utf8(Codec::Json.encode(value)).unwrap();
    assert_eq!(text, json);
    assert_eq!(Codec::Binary.encode(value), binary, "{json}");
    assert_eq!(Codec::Json.decode::<T>(json.as_bytes()).as_ref(), Ok(value));
    assert_eq!(Codec::Binary.decode::<T>(binary).as_ref(), Ok(value));
}

#[test]
fn golden_bytes_of_messages() {
    golden(
        &Message::Acceptor(AcceptorMessage::Prepare {
            ballot: BALLOT,
            first: Slot(9),
            given_up: None,
        }),
        &[0, 0, 3, 2, 1, 9, 0],
        r#"{"Acceptor":{"Prepare":{"ballot":{"round":3,"node":2,"incarnation":1},"first":9,"given_up":null}}}"#,
    );
    golden(
        &Message::Acceptor(AcceptorMessage::Accept {
            ballot: BALLOT,
            slot: Slot(9),
            value: batch(),
        }),
        b"\x00\x01\x03\x02\x01\x09\x01\xac\x02\x02\x01\x01\x05hello",
        r#"{"Acceptor":{"Accept":{"ballot":{"round":3,"node":2,"incarnation":1},"slot":9,"value":{"Commands":{"stamp":300,"by":{"round":2,"node":1,"incarnation":1},"bytes":"aGVsbG8="}}}}}"#,
    );
    let accepted = vec![AcceptedValue { slot: Slot(9), ballot: BALLOT, value: Value::Noop }];
    golden(
        &Message::Proposer(ProposerMessage::Promise(Promise {
            ballot: BALLOT,
            first: Slot(9),
            next: Some(Slot(10)),
            trimmed: Slot(4),
            accepted,
        })),
        &[1, 0, 3, 2, 1, 9, 1, 10, 4, 1, 9, 3, 2, 1, 0],
        r#"{"Proposer":{"Promise":{"ballot":{"round":3,"node":2,"incarnation":1},"first":9,"next":10,"trimmed":4,"accepted":[{"slot":9,"ballot":{"round":3,"node":2,"incarnation":1},"value":"Noop"}]}}}"#,
    );
    golden(
        &Message::Learner(LearnerMessage::Accepted { ballot: BALLOT, slot: Slot(9) }),
        &[2, 0, 3, 2, 1, 9],
        r#"{"Learner":{"Accepted":{"ballot":{"round":3,"node":2,"incarnation":1},"slot":9}}}"#,
    );
    golden(
        &Message::Learner(LearnerMessage::Fill {
            first: Slot(9),
            chosen: vec![(BALLOT, batch())],
            end: Slot(10),
            snapshot: None,
        }),
        b"\x02\x03\x09\x01\x03\x02\x01\x01\xac\x02\x02\x01\x01\x05hello\x0a\x00",
        r#"{"Learner":{"Fill":{"first":9,"chosen":[[{"round":3,"node":2,"incarnation":1},{"Commands":{"stamp":300,"by":{"round":2,"node":1,"incarnation":1},"bytes":"aGVsbG8="}}]],"end":10,"snapshot":null}}}"#,
    );
    golden(
        &Message::Election(ElectionMessage::Heartbeat(Heartbeat {
            incarnation: 7,
            sequence: 1,
            sent: Time(300),
            leading: None,
            leader: Some(BALLOT),
            next: Slot(9),
            snapshot_end: Slot(0),
            can_lead: true,
            ..Heartbeat::default()
        })),
        &[3, 0, 7, 1, 0xac, 2, 0, 1, 3, 2, 1, 9, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0],
        r#"{"Election":{"Heartbeat":{"incarnation":7,"sequence":1,"sent":300,"leading":null,"leader":{"round":3,"node":2,"incarnation":1},"next":9,"snapshot_end":0,"synced":{"promised":{"round":0,"node":0,"incarnation":0},"next":0},"checksum":0,"service_version":0,"can_lead":true,"full":false,"transferring":false}}}"#,
    );
    let snapshot = Manifest { end: Slot(9), bytes: 300, crc32c: 5 };
    let bytes = Bytes::from_static(b"hello");
    golden(
        &Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset: 7, bytes }),
        b"\x04\x01\x09\xac\x02\x05\x07\x05hello",
        r#"{"Snapshot":{"Chunk":{"snapshot":{"end":9,"bytes":300,"crc32c":5},"offset":7,"bytes":"aGVsbG8="}}}"#,
    );
}

#[test]
fn golden_bytes_of_client_messages_and_hellos() {
    let hello = Hello {
        cluster: ClusterId(0xfeed),
        genesis: 300,
        service_version: 1,
        node: NodeId(2),
        incarnation: 1,
        nonce: 5,
        synced: Synced { promised: BALLOT, next: Slot(9) },
        version: 1,
    };
    golden(
        &hello,
        b"\x200000000000000000000000000000feed\xac\x02\x01\x02\x01\x05\x03\x02\x01\x09\x01",
        r#"{"cluster":"0000000000000000000000000000feed","genesis":300,"service_version":1,"node":2,"incarnation":1,"nonce":5,"synced":{"promised":{"round":3,"node":2,"incarnation":1},"next":9},"version":1}"#,
    );
    let refusal = PeerRefusal::IdentityTaken { node: NodeId(2), incarnation: 1 };
    golden(
        &HelloAnswer::Refused(refusal),
        &[1, 4, 2, 1],
        r#"{"Refused":{"IdentityTaken":{"node":2,"incarnation":1}}}"#,
    );
    let command = Bytes::from_static(b"hi");
    let run = Operation::Run { session: SessionId(7), sequence: 1, command };
    let request = ClientRequest { id: 4, timeout_ms: 500, call: Call::Operate(run) };
    golden(
        &request,
        b"\x04\xf4\x03\x00\x01\x07\x01\x02hi",
        r#"{"id":4,"timeout_ms":500,"call":{"Operate":{"Run":{"session":7,"sequence":1,"command":"aGk="}}}}"#,
    );
    golden(
        &Relay::Requests(vec![Forwarded {
            identity: "client/ada".to_owned(),
            connection: 5,
            request,
        }]),
        b"\x00\x01\x0aclient/ada\x05\x04\xf4\x03\x00\x01\x07\x01\x02hi",
        r#"{"Requests":[{"identity":"client/ada","connection":5,"request":{"id":4,"timeout_ms":500,"call":{"Operate":{"Run":{"session":7,"sequence":1,"command":"aGk="}}}}}]}"#,
    );
    let query =
        Call::Query { query: Bytes::from_static(b"q"), level: ReadLevel::Stale, next: Slot(9) };
    golden(
        &ClientRequest { id: 5, timeout_ms: 0, call: query },
        &[5, 0, 1, 1, b'q', 2, 9],
        r#"{"id":5,"timeout_ms":0,"call":{"Query":{"query":"cQ==","level":"stale","next":9}}}"#,
    );
    let (from, to) = (NodeId(1), Some(NodeId(2)));
    golden(
        &ClientRequest { id: 6, timeout_ms: 0, call: Call::Transfer { from, to } },
        &[6, 0, 5, 1, 1, 2],
        r#"{"id":6,"timeout_ms":0,"call":{"Transfer":{"from":1,"to":2}}}"#,
    );
    let (answer, level) = (Bytes::from_static(b"a"), ReadLevel::Stale);
    let answer = Response::Answer { answer, level, next: Slot(9), behind_ms: Some(300) };
    golden(
        &ClientResponse { id: 6, leader: None, response: answer },
        &[6, 0, 1, 1, b'a', 2, 9, 1, 0xac, 2],
        r#"{"id":6,"leader":null,"response":{"Answer":{"answer":"YQ==","level":"stale","next":9,"behind_ms":300}}}"#,
    );
    let reply = Outcome::Replied(Bytes::from_static(b"ok"));
    golden(
        &ClientResponse { id: 4, leader: Some(NodeId(2)), response: Response::Done(reply) },
        b"\x04\x01\x02\x00\x01\x02ok",
        r#"{"id":4,"leader":2,"response":{"Done":{"Replied":"b2s="}}}"#,
    );
    let why = Unavailable { reached: 1, total: 3, needed: 2 };
    golden(
        &ClientResponse {
            id: 4,
            leader: None,
            response: Response::Refused(Refused::Unavailable(why)),
        },
        &[4, 0, 3, 2, 1, 3, 2],
        r#"{"id":4,"leader":null,"response":{"Refused":{"Unavailable":{"reached":1,"total":3,"needed":2}}}}"#,
    );
    golden(
        &ClientWelcome {
            version: 1,
            cluster: ClusterId(0xfeed),
            service: "sum".to_owned(),
            node: NodeId(1),
            leader: Some(NodeId(2)),
            from: Slot(1),
            addresses: BTreeMap::from([(NodeId(1), "h1:1".to_owned())]),
            requests: 256,
        },
        b"\x01\x200000000000000000000000000000feed\x03sum\x01\x01\x02\x01\x01\x01\x04h1:1\x80\x02",
        r#"{"version":1,"cluster":"0000000000000000000000000000feed","service":"sum","node":1,"leader":2,"from":1,"addresses":{"1":"h1:1"},"requests":256}"#,
    );
}

#[test]
fn an_unavailable_cluster_is_described() {
    let why = |reached, total, needed| Unavailable { reached, total, needed }.to_string();
    assert_eq!(why(1, 3, 2), "no quorum: reached 1 of 3, need 2");
    assert!(why(2, 3, 2).starts_with("no answer in time from a leader"));
    assert!(why(0, 0, 0).contains("no members"));
}

/// A batch that almost fills a page, and a batch of the maximum size.
fn large_values() -> [Value; 2] {
    let batch = |bytes| {
        Value::Commands(Batch {
            stamp: Time(u64::MAX),
            by: paxos_core::Ballot::ZERO,
            bytes: vec![0xff; bytes].into(),
        })
    };
    [batch((1 << 20) - 1), batch(BATCH_MAX)]
}

#[test]
fn d16_the_largest_values_and_commands_fit_into_every_frame() {
    let ballot = Ballot { round: u64::MAX, node: NodeId(u64::MAX), incarnation: u64::MAX };
    let (first, end) = (Slot(u64::MAX), Slot(u64::MAX));
    let slot = Slot(u64::MAX);
    let value = large_values()[1].clone();
    let accept = AcceptorMessage::Accept { ballot, slot, value: value.clone() };
    let chosen = LearnerMessage::Chosen { ballot, slot, value: Some(value.clone()) };
    // A page ends with the value that reaches its limit, so the last value comes on top of it.
    let page = |values: Vec<Value>| {
        let accepted =
            values.iter().map(|value| AcceptedValue { slot, ballot, value: value.clone() });
        let promise = Promise {
            ballot,
            first,
            next: Some(slot),
            trimmed: slot,
            accepted: accepted.collect(),
        };
        let chosen = values.into_iter().map(|value| (ballot, value)).collect();
        let fill = LearnerMessage::Fill { first, chosen, end, snapshot: Some(slot) };
        [Message::Proposer(ProposerMessage::Promise(promise)), Message::Learner(fill)]
    };
    let empty = Value::Commands(Batch {
        stamp: Time(u64::MAX),
        by: paxos_core::Ballot::ZERO,
        bytes: Bytes::new(),
    });
    let most = AcceptorOptions::default().page_values.max(LearnerOptions::default().fill_values);
    let mut messages = vec![Message::Acceptor(accept), Message::Learner(chosen)];
    messages.extend(page(large_values().to_vec()));
    messages.extend(page(vec![empty; most]));
    let command = vec![0xff; COMMAND_MAX].into();
    let session = SessionId(u64::MAX);
    let operation = Operation::Run { session, sequence: u64::MAX, command };
    let call = Call::Operate(operation);
    let request = ClientRequest { id: u64::MAX, timeout_ms: u64::MAX, call };
    let identity = "\u{1f600}".repeat(64);
    let forwarded = Forwarded { identity, connection: u64::MAX, request: request.clone() };
    let relay = Relay::Requests(vec![forwarded]);
    for codec in [Codec::Binary, Codec::Json] {
        for message in &messages {
            let fits = frame::append(&mut Vec::new(), codec, message, PEER_FRAME_MAX);
            assert!(fits.is_ok(), "{codec:?}: {fits:?}");
        }
        assert!(frame::append(&mut Vec::new(), codec, &relay, PEER_FRAME_MAX).is_ok());
        assert!(frame::append(&mut Vec::new(), codec, &request, CLIENT_FRAME_MAX).is_ok());
    }
}
