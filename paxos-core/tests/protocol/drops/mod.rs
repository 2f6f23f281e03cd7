//! Commands at which replicas fail. `tests/search/model/src/drops` explores all orders of their
//! steps.

mod gate;
mod history;
mod relay;

use paxos_core::internal::{CommandPlace, DropEntry};
use paxos_core::{Slot, Time};

fn place(slot: u64, index: u32) -> CommandPlace {
    CommandPlace { slot: Slot(slot), index }
}

fn verdict(slot: u64, round: u32, drops: Option<u32>) -> DropEntry {
    DropEntry::Verdict { slot: Slot(slot), round, drops }
}

fn second(seconds: u64) -> Time {
    Time(seconds * 1_000_000)
}
