//! Synced records survive every restart.

use paxos_core::internal::Recovered;

/// Compares the state recovered after a restart with the synced records.
///
/// # Errors
/// A description of the missing record.
pub fn check(synced: &Recovered, recovered: &Recovered) -> Result<(), String> {
    if recovered.promised < synced.promised {
        return Err(format!("recovery: the promise of {} was lost", synced.promised));
    }
    if recovered.trimmed < synced.trimmed {
        return Err(format!("recovery: the trim position {} was lost", synced.trimmed));
    }
    for (slot, (ballot, value)) in synced.accepted.range(recovered.trimmed..) {
        match recovered.accepted.get(slot) {
            Some((found, _)) if found > ballot => {}
            Some((found, same)) if found == ballot && same == value => {}
            Some((found, _)) => {
                return Err(format!(
                    "recovery: {slot} was accepted under {ballot}, now under {found}"
                ));
            }
            None => return Err(format!("recovery: the accepted value of {slot} was lost")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::internal::Record;
    use paxos_core::{Ballot, NodeId, Slot, Value};

    #[test]
    fn a_missing_record_is_detected() {
        let ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
        let of = |records: &[Record]| {
            let mut recovered = Recovered::default();
            records.iter().for_each(|record| recovered.absorb(record.clone()));
            recovered
        };
        let accepted = Record::Accepted { slot: Slot(1), ballot, value: Value::Noop };
        let both = of(&[accepted.clone(), Record::Promised(ballot)]);
        assert!(check(&both, &both).is_ok());
        assert!(check(&both, &of(&[Record::Promised(ballot)])).is_err());
        assert!(check(&of(&[Record::Promised(ballot)]), &of(&[])).is_err());
    }
}
