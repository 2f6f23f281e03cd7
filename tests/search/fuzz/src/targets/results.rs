//! The file `results` of a data directory.

use counter::CounterService;
use paxos_actors::internal::decode_results;
use paxos_core::internal::{ReplayCheck, Replica, ResultPoint, ResultRecord};
use paxos_core::{Configurations, Slot, Value};

use super::membership;

/// The input is the body of one frame, which follows the types of this program. Whatever it
/// expects, the check must let a replay end or refuse it.
pub(super) fn check(input: &[u8]) -> bool {
    let types = Replica::<CounterService>::result_types();
    let mut check = ReplayCheck::new(types.clone(), Slot::FIRST);
    check.expect(ResultRecord::Types(types), Slot::FIRST);
    // Random bytes would never pass the checksum.
    let length = (input.len() as u32 + 4).to_le_bytes();
    let frame = [&length, &crc32c::crc32c(input).to_le_bytes(), input].concat();
    let records = [decode_results(input), decode_results(&frame)].concat();
    let is_valid = !records.is_empty();
    for record in records {
        check.expect(record, Slot::FIRST);
    }
    check.will_reach(Slot(3));
    let mut replica = new_replica();
    for slot in (1..5).map(Slot) {
        replica.apply(slot, &Value::Noop).expect("every program applies this");
        if check.on_slot(slot, replica.slot_result(), || Some(Default::default())).is_err() {
            break;
        }
    }
    is_valid
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let slots = vec![new_replica().slot_result(); 2];
    let state = Some(Default::default());
    let point = ResultRecord::Point(ResultPoint { first: Slot::FIRST, slots, state });
    let types = ResultRecord::Types(Replica::<CounterService>::result_types());
    [point, types].map(|record| super::Codec::Binary.encode(&record)).into()
}

fn new_replica() -> Replica<CounterService> {
    Replica::new(Configurations::genesis(membership::<CounterService>()))
}
