//! How long a cluster keeps idempotency keys, and how much memory they may take.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The limits on idempotency keys. They are replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyLimits {
    /// How long a reply is kept, in replicated time. Default: an hour.
    pub lifetime: Duration,
    /// The memory for all keys and replies. Default: 512 MiB.
    pub bytes: u64,
}

/// New values for some of the [`KeyLimits`]. They also apply to the keys that are stored already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyLimitsChange {
    /// See [`KeyLimits::lifetime`].
    pub lifetime: Option<Duration>,
    /// See [`KeyLimits::bytes`].
    pub bytes: Option<u64>,
}

/// How full the table of idempotency keys is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct KeyUsage {
    /// Its limits.
    pub limits: KeyLimits,
    /// The number of keys.
    pub keys: u64,
    /// The memory that they take with their replies.
    pub bytes: u64,
    /// The identity that takes most of it, and its bytes.
    pub largest: Option<(String, u64)>,
}

impl KeyLimits {
    /// The values of `lifetime` that can be set.
    pub const LIFETIMES: RangeInclusive<Duration> =
        Duration::from_secs(10)..=Duration::from_secs(30 * 24 * 3600);
    /// The values of `bytes` that can be set.
    pub const BYTES: RangeInclusive<u64> = 64 << 10..=2 << 30;

    /// The limits after a change. An invalid one has no effect.
    #[must_use]
    pub fn changed(self, change: KeyLimitsChange) -> Self {
        let lifetime = change.lifetime.unwrap_or(self.lifetime);
        let bytes = change.bytes.unwrap_or(self.bytes);
        if change.is_valid() { KeyLimits { lifetime, bytes } } else { self }
    }

    /// The bytes that one identity may use: three quarters of what the others leave. So one client
    /// cannot fill the table (Choudhury and Hahne, *Dynamic Queue Length Thresholds*, 1998).
    pub(crate) fn share(&self, bytes_of_others: u64) -> u64 {
        self.bytes.saturating_sub(bytes_of_others) / 4 * 3
    }
}

impl Default for KeyLimits {
    fn default() -> Self {
        KeyLimits { lifetime: Duration::from_secs(3600), bytes: 512 << 20 }
    }
}

impl KeyLimitsChange {
    /// Whether the values are within [`KeyLimits::LIFETIMES`] and [`KeyLimits::BYTES`].
    pub(crate) fn is_valid(&self) -> bool {
        self.lifetime.is_none_or(|lifetime| KeyLimits::LIFETIMES.contains(&lifetime))
            && self.bytes.is_none_or(|bytes| KeyLimits::BYTES.contains(&bytes))
    }
}

impl KeyUsage {
    /// How much of its share the largest identity uses, in percent. From 100 on, its new keys are
    /// refused.
    pub fn percent_of_share(&self) -> u64 {
        let own = self.largest.as_ref().map_or(0, |(_, bytes)| *bytes);
        own.saturating_mul(100) / self.limits.share(self.bytes.saturating_sub(own)).max(1)
    }

    /// A warning, if an identity has used 80 % of its share.
    pub fn warning(&self) -> Option<String> {
        let (identity, _) = self.largest.as_ref()?;
        let percent = self.percent_of_share();
        (percent >= 80).then(|| {
            format!(
                "the idempotency keys of {identity} take {percent} % of its share, and new keys \
                 are refused from 100 % on"
            )
        })
    }
}
