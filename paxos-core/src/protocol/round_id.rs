//! The content of the field `round` in `Confirm` and `Confirmed`.

use std::fmt;
use std::time::Duration;

use crate::cluster::lease_setting::LeaseSetting;

const NUMBER_BITS: u32 = 48;
const MILLIS_MASK: u64 = (1 << 14) - 1;
const NAMES_LEASE: u64 = 1 << 62;
const UNDERSTOOD: u64 = 1 << 63;

/// The number of a `Confirm` round, and the length of the lease that it asks for.
///
/// The two messages are frozen, so the length uses the upper 16 bits of their `round`. An acceptor
/// of [`FrameworkVersion::V1`](crate::FrameworkVersion::V1) would return these bits unchanged, and
/// grant the initial length. So only an answer with the highest bit set grants a named length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoundId(pub u64);

impl RoundId {
    /// The id of a request. `lease` is limited to [`LeaseSetting::MAX`] and rounded down to
    /// milliseconds. `None` asks for the length in the membership.
    pub fn new(number: u64, lease: Option<Duration>) -> Self {
        let millis = lease.map(|lease| lease.min(LeaseSetting::MAX).as_millis() as u64);
        RoundId(number | millis.map_or(0, |millis| NAMES_LEASE | millis << NUMBER_BITS))
    }

    /// The number of the round within its ballot.
    pub fn number(self) -> u64 {
        self.0 & ((1 << NUMBER_BITS) - 1)
    }

    /// The length that the round names, if any.
    pub fn lease(self) -> Option<Duration> {
        let millis = (self.0 >> NUMBER_BITS) & MILLIS_MASK;
        (self.0 & NAMES_LEASE != 0).then(|| Duration::from_millis(millis))
    }

    /// The id in the answer to this request.
    #[must_use]
    pub fn answer(self) -> Self {
        RoundId(self.0 | self.lease().map_or(0, |_| UNDERSTOOD))
    }

    /// Whether the sender of this answer knew which length was meant.
    pub fn is_understood(self) -> bool {
        self == self.answer()
    }
}

impl From<u64> for RoundId {
    fn from(round: u64) -> Self {
        RoundId(round)
    }
}

impl fmt::Display for RoundId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lease() {
            Some(lease) => write!(f, "{} for {} ms", self.number(), lease.as_millis()),
            None => write!(f, "{}", self.0),
        }
    }
}
