//! A point in the history of a cluster, as an operator names it and reads it.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use paxos_core::internal::{LogClocks, LogCursor};
use paxos_net::internal::CLOCK_TOLERANCE;
use serde::{Serialize, Serializer};

/// The value of `--from` or `--until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogMoment {
    Slot(u64),
    Date(Timestamp),
}

/// A slot with its date, in whole microseconds: a printed date selects its own slot.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct DatedSlot {
    pub(super) slot: u64,
    /// `None` until a leader has announced a date.
    #[serde(serialize_with = "as_text")]
    pub(super) date: Option<Timestamp>,
}

impl LogMoment {
    /// False for a slot and a date, because only the log can order them.
    pub(super) fn is_after(self, other: Self) -> bool {
        match (self, other) {
            (Self::Slot(slot), Self::Slot(other)) => slot > other,
            (Self::Date(date), Self::Date(other)) => date > other,
            _ => false,
        }
    }
}

impl DatedSlot {
    /// The last slot that a cursor has passed.
    pub(super) fn of(cursor: &LogCursor) -> Self {
        // If clocks were ahead, the replicated date stands still and no longer orders slots.
        let date = cursor.date().zip(LogClocks::at(cursor).wall);
        let date = date
            .map(|(date, wall)| if date.abs_diff(wall) > CLOCK_TOLERANCE { wall } else { date });
        let micros = date.and_then(|date| date.as_micros().try_into().ok());
        let date = micros.and_then(|micros| Timestamp::from_microsecond(micros).ok());
        DatedSlot { slot: cursor.next_slot().0.saturating_sub(1), date }
    }
}

impl FromStr for LogMoment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.parse().map(Self::Slot).or_else(|_| text.parse().map(Self::Date));
        parsed.map_err(|_| "name a slot, or a date with its offset such as 2027-01-05T14:30:00Z")
    }
}

impl fmt::Display for DatedSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.slot)?;
        self.date.map_or(Ok(()), |date| write!(f, " ({date:.6})"))
    }
}

/// The wall clock of this host, since 1970.
pub(super) fn host_clock() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn as_text<S: Serializer>(date: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    date.map(|date| format!("{date:.6}")).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_printed_slot_or_date_selects_its_own_slot(slot: u64, micros in 0..1i64 << 52) {
            let at = DatedSlot { slot, date: Timestamp::from_microsecond(micros).ok() };
            let json = serde_json::json!(at);
            let date = json["date"].as_str().unwrap();
            assert_eq!(at.to_string(), format!("slot {slot} ({date})"));
            assert_eq!(date.parse(), Ok(LogMoment::Date(at.date.unwrap())));
            assert_eq!(slot.to_string().parse(), Ok(LogMoment::Slot(slot)));
            assert!(date.trim_end_matches('Z').parse::<LogMoment>().is_err());
        }
    }
}
