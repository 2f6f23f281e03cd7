//! The bytes on disk, and reading them back.

use std::assert_matches;

use paxos_actors::internal::{FormatError, OpenError};
use paxos_core::internal::{PeerRun, Record};
use paxos_core::{FrameworkVersion, NodeId, Slot, Value};
use proptest::prelude::*;

use crate::repetitions::short_or_full;
use crate::support::*;

#[test]
fn golden_bytes_of_a_small_log() {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    log.append(&[promised(3), accepted(1, 3, "hi")]).unwrap();
    log.append(&[chosen(1, 3)]).unwrap();
    assert!(log.idle().unwrap());
    assert_eq!(hex(&machine.bytes(FIRST)[FRAMES_FROM..]), GOLDEN);
    assert!(machine.bytes(FIRST)[..FRAMES_FROM].iter().all(|byte| *byte == 0));
}

#[test]
fn golden_bytes_after_the_switch_to_format_10() {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    log.raise_format(FrameworkVersion::V3).unwrap();
    log.append(&[promised(3), accepted(1, 3, "hi")]).unwrap();
    let bytes = machine.bytes(FIRST);
    let file: serde_json::Value = serde_json::from_slice(&machine.bytes("identity.json")).unwrap();
    assert_eq!(file["key"]["from"], serde_json::json!([1, 592]));
    assert_eq!(format!("{}{}", hex(&bytes[592..]), file["crc32c"]), GOLDEN_KEYED);
}

#[test]
fn the_identity_file_is_readable_text() {
    let text = String::from_utf8(Machine::with_format_8().bytes("identity.json")).unwrap();
    assert!(text.contains("\"format\": 8"), "{text}");
    assert!(text.contains("\"cluster\": \"0000000000000000000000000000feed\""), "{text}");
    assert!(text.contains("10.0.0.3:7000"), "{text}");
}

#[test]
fn only_an_empty_directory_is_formatted() {
    let machine = Machine::new();
    let before = machine.bytes("identity.json");
    assert_matches!(machine.format(), Err(FormatError::NotEmpty { .. }));
    assert_eq!(machine.bytes("identity.json"), before);
}

#[test]
fn every_start_increments_the_incarnation() {
    let machine = Machine::new();
    for incarnation in 1..=200 {
        let (log, recovered) = machine.open().unwrap();
        assert_eq!((log.incarnation(), recovered.incarnation), (incarnation, incarnation));
    }
    assert!(
        machine.at().names().contains(&SECOND.to_owned()),
        "the log must have a second segment"
    );
}

#[test]
fn a_group_larger_than_a_segment_gets_a_larger_segment() {
    let machine = Machine::new();
    let mut log = machine.start();
    let groups = [vec![promised(1)], vec![accepted(1, 1, &"x".repeat(50_000))], vec![promised(2)]];
    groups.iter().for_each(|group| log.append(group).unwrap());
    assert_eq!(machine.bytes(SECOND).len() % 4096, 0);
    assert_eq!(machine.open().unwrap().1, fold(&groups, 2));
}

#[test]
fn an_empty_group_writes_nothing() {
    let machine = Machine::new();
    let mut log = machine.start();
    assert!(log.idle().unwrap(), "the first frame of the run is not marked yet");
    let changes = machine.at().changes();
    log.append(&[]).unwrap();
    assert!(!log.idle().unwrap());
    assert_eq!(machine.at().changes(), changes);
    log.append(&[chosen(1, 1)]).unwrap();
    assert_eq!(machine.at().changes(), changes + 1, "a record of a chosen slot is not synced");
    log.append(&[promised(1)]).unwrap();
    assert_eq!(machine.at().changes(), changes + 3, "one write and one sync per group");
}

#[test]
fn released_segments_are_removed_and_their_promises_are_kept() {
    let machine = Machine::new();
    let mut log = machine.start();
    let peer = Record::Peer { node: NodeId(3), run: PeerRun::default() };
    log.append(&[promised(90), peer.clone()]).unwrap();
    for slot in 1..=20 {
        log.append(&[accepted(slot, 1, &"v".repeat(1000))]).unwrap();
    }
    assert_eq!(log.release().unwrap(), 0, "nothing is trimmed yet");
    log.append(&[Record::Trimmed(Slot(15))]).unwrap();
    let before = log.segments();
    let released = log.release().unwrap();
    assert!(released >= 3, "{released}");
    assert_eq!(log.segments(), before - released);
    let (_, recovered) = machine.open().unwrap();
    assert_eq!((recovered.promised, recovered.trimmed), (ballot(90), Slot(15)));
    assert_eq!(recovered.peers, fold([&vec![peer]], 0).peers);
    let kept: Vec<u64> = recovered.accepted.keys().map(|slot| slot.0).collect();
    assert_eq!(kept, [15, 16, 17, 18, 19, 20], "trimmed slots are not recovered");
    assert!(!machine.at().names().contains(&FIRST.to_owned()));
}

#[test]
fn damage_before_a_release_is_not_blamed_on_the_released_segment() {
    let machine = Machine::new();
    let mut log = machine.start();
    for slot in 1..=20 {
        log.append(&[accepted(slot, 1, &"v".repeat(1000))]).unwrap();
    }
    log.append(&[accepted(21, 1, "victim"), Record::Trimmed(Slot(15))]).unwrap();
    assert!(log.release().unwrap() > 0);
    let name = machine.at().names().into_iter().rfind(|name| name.ends_with(".seg")).unwrap();
    let offset = machine.at().contents(&name).unwrap().windows(6).position(|it| it == b"victim");
    machine.at().flip(&name, offset.unwrap(), 0);
    let error = machine.open().err().unwrap();
    assert!(error.to_string().contains(&format!("{name} is damaged")), "{error}");
}

#[test]
fn disk6_the_log_does_not_open_if_any_segment_is_missing() {
    let machine = Machine::new();
    let mut log = machine.start();
    for slot in 1..=12 {
        log.append(&[accepted(slot, 1, &"v".repeat(1000))]).unwrap();
    }
    let segments = log.segments();
    assert!(segments >= 4);
    for number in 1..=segments {
        let machine = Machine::with(machine.copy());
        let name = format!("log-{number:010}.seg");
        machine.at().delete(&name);
        let error = machine.open().err().unwrap();
        assert_matches!(error, OpenError::MissingSegment { .. }, "{number}: {error}");
        assert!(error.to_string().contains(&name), "{error}");
    }
}

fn record() -> impl Strategy<Value = Record> {
    prop_oneof![
        (1..50u64).prop_map(promised),
        (1..40u64, 1..50u64, "[a-z]{0,300}")
            .prop_map(|(slot, round, text)| accepted(slot, round, &text)),
        (1..40u64, 1..50u64).prop_map(|(slot, round)| chosen(slot, round)),
        (1..40u64, 1..50u64).prop_map(|(slot, round)| Record::Chosen {
            slot: Slot(slot),
            ballot: ballot(round),
            value: Some(Value::Noop),
        }),
        (1..40u64).prop_map(|slot| Record::Trimmed(Slot(slot))),
        (1..5u64, 1..9u64, any::<u64>()).prop_map(|(node, incarnation, nonce)| Record::Peer {
            node: NodeId(node),
            run: PeerRun { incarnation, nonce, ..PeerRun::default() },
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(
        short_or_full(64, ProptestConfig::default().cases)
    ))]

    #[test]
    fn written_records_are_read_back(runs in prop::collection::vec(
        prop::collection::vec(prop::collection::vec(record(), 0..6), 0..12), 1..5)) {
        let machine = Machine::new();
        for run in &runs {
            let mut log = machine.start();
            for group in run {
                log.append(group).unwrap();
            }
        }
        let expected = fold(runs.iter().flatten(), runs.len() as u64 + 1);
        prop_assert_eq!(machine.open().unwrap().1, expected);
    }
}

/// The bytes in hexadecimal without the zeros at the end, one frame per line.
fn hex(bytes: &[u8]) -> String {
    let text = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let whole = [&[0; FRAMES_FROM], bytes].concat();
    let offsets = frames(&whole);
    offsets
        .windows(2)
        .map(|at| {
            format!("{} {}\n", text(&whole[at[0]..at[0] + 32]), text(&whole[at[0] + 32..at[1]]))
        })
        .collect()
}

/// The frame of the switch, a group, and the checksum of the identity file.
const GOLDEN_KEYED: &str = "\
01000000020000000300000000000000020000000000000001000000ee259d9c 00
12000000020442a70400000000000000030000000000000001000000a33acf70 \
020103020102010302010101000000026869
514279075";

/// The header and body of five frames: the one of the format, the one of the start, two groups, and
/// the mark.
const GOLDEN: &str = "\
0800000001000000010000000000000000000000000000000100000000be13d4 0100000000000000
08000000010000000200000000000000010000000000000001000000206b6b2d 0100000000000100
12000000010000000300000000000000020000000000000001000000d63ddbb0 \
020103020102010302010101000000026869
07000000010000000400000000000000030000000000000001000000e3df94e6 01030103020100
0100000001000000050000000000000003000000000000000100000066c3cfbc 00
";
