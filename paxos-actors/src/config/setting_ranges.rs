//! The ranges of the numbers in a cluster file.

use std::ops::{Range, RangeInclusive};
use std::sync::LazyLock;
use std::time::Duration;

use paxos_core::internal::LeaseSetting;
use paxos_core::service::batch::COMMAND_MAX;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use tracing::warn;

use crate::log::SEGMENT_BYTES_MAX;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::setting_ranges";

/// The permitted lengths of a leader lease, apart from zero. A shorter lease would expire before it
/// is renewed. A longer one would block a cluster that has lost its leader for too long.
pub const LEASE_LIMITS: RangeInclusive<Duration> = LeaseSetting::MIN..=LeaseSetting::MAX;

const TERABYTE: u64 = 1 << 40;

/// Section, name and range of each number.
const RANGES: [(&str, &str, RangeInclusive<u64>); 10] = [
    ("log", "segment_bytes", 4096..=SEGMENT_BYTES_MAX),
    ("snapshots", "every_bytes", 1..=TERABYTE),
    ("snapshots", "keep", 1..=100),
    ("snapshots", "fetch_bytes_per_second", 1..=TERABYTE),
    ("gateway", "batches_in_flight", 1..=4096),
    // A batch must fit into a frame.
    ("gateway", "batch_bytes", 1..=COMMAND_MAX as u64),
    ("limits", "connections_per_identity", 1..=1_000_000),
    ("limits", "requests_per_connection", 1..=65_536),
    ("limits", "lane_bytes", 1024..=1 << 30),
    ("limits", "values_lane_bytes", 1024..=1 << 30),
];

/// The bounds of each range as text, because a parsed value borrows its text.
static BOUNDS: LazyLock<[[String; 2]; RANGES.len()]> =
    LazyLock::new(|| RANGES.map(|(_, _, range)| [range.start(), range.end()].map(u64::to_string)));

/// Checks the numbers in a cluster file. The error has the place of the wrong one in the text.
///
/// # Errors
/// The first number that is out of range.
pub fn check(file: &DeTable<'_>) -> Result<(), (Range<usize>, String)> {
    for (section, name, range) in RANGES {
        let section = file.get(section).map(Spanned::get_ref);
        let Some(value) = section.and_then(|section| section.get(name)) else { continue };
        let is_in_range = number(value.get_ref()).is_some_and(|number| range.contains(&number));
        if value.get_ref().is_integer() && !is_in_range {
            let (smallest, largest) = range.into_inner();
            let what = format!("{name} must be from {smallest} to {largest}");
            return Err((value.span(), what));
        }
    }
    Ok(())
}

/// Replaces each positive number outside its range by the nearest valid one, with a warning.
pub fn clamp(file: &mut DeTable<'_>) {
    for ((section, name, range), [smallest, largest]) in RANGES.into_iter().zip(&*BOUNDS) {
        let Some(DeValue::Table(section)) = file.get_mut(section).map(Spanned::get_mut) else {
            continue;
        };
        let Some(value) = section.get_mut(name).map(Spanned::get_mut) else { continue };
        if let Some(given) = number(value).filter(|given| *given > 0 && !range.contains(given)) {
            let nearest = if given < *range.start() { smallest } else { largest };
            warn!(
                target: LOG_TARGET,
                "{name} = {given} in the cluster file is out of range: using {nearest}"
            );
            *value = DeValue::parse(nearest).expect("a number is valid TOML").into_inner();
        }
    }
}

/// The value, if it is an integer and not negative.
pub fn number(value: &DeValue<'_>) -> Option<u64> {
    let integer = value.as_integer()?;
    u64::from_str_radix(integer.as_str(), integer.radix()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<(), (Range<usize>, String)> {
        super::check(DeTable::parse(text).unwrap().get_ref())
    }

    #[test]
    fn every_number_has_a_smallest_and_a_largest_value() {
        for (section, name, range) in RANGES {
            let checked = |number: u64| check(&format!("[{section}]\n{name} = {number}"));
            assert!(checked(*range.start()).is_ok() && checked(*range.end()).is_ok(), "{name}");
            assert!(checked(range.start() - 1).is_err(), "{name}");
            let (place, what) = checked(range.end() + 1).unwrap_err();
            assert!(what.starts_with(name) && place.start > section.len(), "{what}");
        }
        assert!(check("[log]\nsegment_bytes = -5").is_err());
        assert!(check("[log]\nsegment_bytes = 0xFFFF_FFFF_FFFF").is_err());
    }
}
