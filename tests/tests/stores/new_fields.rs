//! A value in the store of keys can gain a field without a change to the results of old slots.

use paxos_actors::{Context, OnDisk, ServiceRefusal};
use paxos_core::internal::SlotResult;
use paxos_kv::{KvReader, KvService, KvStore, KvTransaction, QueryContext};
use paxos_testkit::Local;
use serde::Serialize;

#[derive(Serialize)]
struct Seat {
    holder: String,
}

#[derive(Serialize)]
struct SeatWithNote {
    holder: String,
    note: Option<u8>,
}

/// Program 0 has no notes, program 1 leaves them empty, and program 2 fills them.
struct Seats<const PROGRAM: u8>;

impl<const PROGRAM: u8> KvService for Seats<PROGRAM> {
    const NAME: &'static str = "seats";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(
        keys: &mut KvTransaction,
        _: &mut Context,
        holder: String,
    ) -> Result<(), ServiceRefusal> {
        match PROGRAM {
            0 => keys.put_as("A4", &Seat { holder }),
            _ => keys.put_as("A4", &SeatWithNote { holder, note: (PROGRAM == 2).then_some(0) }),
        }
    }

    fn query(_: &KvReader, _: &QueryContext, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }
}

fn result<const PROGRAM: u8>() -> SlotResult {
    let mut seats = Local::<OnDisk<KvStore<Seats<PROGRAM>>>>::new();
    seats.try_execute("ada".to_owned()).unwrap();
    seats.driver().replica.slot_result()
}

#[test]
fn only_a_filled_field_changes_the_writes_of_a_slot() {
    assert_eq!(result::<0>(), result::<1>());
    assert_ne!(result::<0>(), result::<2>());
}
