//! Sequence numbers of 16 bits, which wrap and can begin again.

/// The sequence numbers of ICMP wrap at this value.
const WRAP: u64 = 1 << 16;

/// A number up to this much below the highest one is late. Any other number is new.
const LATE_MAX: u64 = 4096;

/// The first reply of a run has at most this number. Such a number is late by at most twice as
/// much; beyond that, the sender has started again.
const FIRST_MAX: u64 = 8;

/// The sequence numbers of one run of a sender.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Numbering {
    highest: Option<u64>,
}

impl Numbering {
    /// The number without wraps.
    pub(crate) fn extend(&mut self, number: u64) -> u64 {
        let extended = self.nearest(number);
        self.highest = self.highest.max(Some(extended));
        extended
    }

    /// Whether this number is the first of another run.
    pub(crate) fn ends_before(&self, number: u64) -> bool {
        let Some(highest) = self.highest else { return false };
        if number >= WRAP {
            return false;
        }
        let is_first = number <= FIRST_MAX && self.nearest(number) + 2 * FIRST_MAX < highest;
        let jumps_back = number + LATE_MAX < highest % WRAP;
        let wraps = highest % WRAP >= WRAP - LATE_MAX;
        is_first || (jumps_back && !wraps)
    }

    /// The number without wraps that lies nearest to the highest one.
    pub(crate) fn nearest(&self, number: u64) -> u64 {
        let Some(highest) = self.highest else { return number };
        if number >= WRAP {
            return number;
        }
        let oldest = highest.saturating_sub(LATE_MAX);
        oldest + number.wrapping_sub(oldest) % WRAP
    }
}
