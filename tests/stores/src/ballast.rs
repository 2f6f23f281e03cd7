//! Grows a large state with small commands: adding N to the counter `ballast` stores N kB.

use crate::Command;
use paxos_actors::Context;
use paxos_core::Random;

const COUNTER: &str = "ballast";
const ENTRY_BYTES: usize = 1000;

/// One command stores at most this many entries.
const ENTRIES_MAX: u64 = 10_000;

/// The keys and values that a command stores beside its counter. The keys sort before all names of
/// counters. The values are random text, so that no store can shrink them much.
pub fn ballast_of(context: &Context<'_>, command: &Command) -> Vec<(String, String)> {
    let count = match command {
        Command::Incr { name, by } if name == COUNTER => ENTRIES_MAX.min(*by),
        _ => 0,
    };
    let mut random = Random::new(context.slot.0);
    let entry = |number| {
        let key = format!("\0{COUNTER} {:012} {:05} {number:05}", context.slot.0, context.index);
        (key, random_text(&mut random))
    };
    (0..count).map(entry).collect()
}

fn random_text(random: &mut Random) -> String {
    let mut bytes = Vec::with_capacity(ENTRY_BYTES);
    while bytes.len() < ENTRY_BYTES {
        let eight = (random.draw() & 0x3f3f_3f3f_3f3f_3f3f) + 0x3030_3030_3030_3030;
        bytes.extend_from_slice(&eight.to_le_bytes());
    }
    String::from_utf8(bytes).expect("all bytes are ASCII")
}
