//! A state is written to a stream, and read from it.

use std::io::Cursor;

use paxos_core::internal::{Replica, read_snapshot, read_state};

use crate::sum::Sum;
use crate::support::genesis;

fn replica() -> Replica<Sum> {
    let mut sum = Sum::default();
    sum.0 = 1000;
    let mut replica = Replica::new(genesis());
    replica.replace_state(sum);
    replica
}

#[test]
fn a_reader_finds_the_state_within_a_snapshot() {
    let read = read_snapshot::<Sum>(&mut Cursor::new(replica().snapshot())).unwrap();
    assert_eq!(read.machine().0, 1000);
}

#[test]
fn a_copy_is_complete_only_if_the_stream_has_taken_all_of_it() {
    let mut bytes = Vec::new();
    assert!(replica().write_state(&mut bytes));
    assert_eq!(read_state::<Sum>(&mut bytes.as_slice(), u64::MAX).unwrap().0, 1000);
    assert!(!replica().write_state(&mut &mut bytes[1..]));
}
