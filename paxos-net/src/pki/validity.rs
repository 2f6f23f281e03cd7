//! The lifetime of a certificate, and when the warnings about its end begin.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;

/// Warnings begin at most this long before a certificate expires, in seconds.
const WARNING_MAX_S: u64 = 60 * DAY_S;

/// Warnings last for the lifetime divided by this. Automatic renewals usually come earlier, when a
/// third of the lifetime is left.
const LIFETIMES_PER_WARNING: u64 = 4;

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Validity {
    /// When it begins, in seconds since 1970.
    pub begins_s: u64,
    /// When it ends, in seconds since 1970.
    pub expires_s: u64,
}

/// A certificate of a chain is near its end, or has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiryWarning {
    /// The end of a sentence about the certificate: "expires in 9 days", or "has expired".
    pub text: String,
    /// The name of the authority, if the warning is about its certificate. A renewal by that
    /// authority does not help.
    pub authority: Option<String>,
}

impl ExpiryWarning {
    /// The text, followed by what to do: `renewal`, or the replacement of the authority.
    pub fn with_advice(&self, renewal: &str) -> String {
        match &self.authority {
            Some(authority) => format!("{}: replace its authority {authority}", self.text),
            None => format!("{}: {renewal}", self.text),
        }
    }
}

impl Validity {
    /// From 1970, which a host without a battery believes after its start, to 2200.
    ///
    /// Apple's systems limit the certificate of an HTTPS server to 825 days only if it begins after
    /// June 2019, so they accept these dates too.
    #[cfg(feature = "secret")]
    pub(super) const LASTING: Validity = Validity { begins_s: 0, expires_s: 7_258_118_400 };

    /// When the warnings begin, in seconds since 1970: with the last quarter of the lifetime, but
    /// at most 60 days before its end.
    pub fn warns_from_s(self) -> u64 {
        let lifetime_s = self.expires_s.saturating_sub(self.begins_s);
        self.expires_s - WARNING_MAX_S.min(lifetime_s / LIFETIMES_PER_WARNING)
    }

    /// The position and the warning of the first certificate to expire, among those that need a
    /// warning. An authority can need a warning long before a short certificate below it does.
    pub(crate) fn most_urgent(chain: &[Validity], now: SystemTime) -> Option<(usize, String)> {
        let now_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let due = chain.iter().enumerate().filter(|(_, validity)| validity.warns_from_s() <= now_s);
        let (position, validity) = due.min_by_key(|(_, validity)| validity.expires_s)?;
        let text = match validity.expires_s.checked_sub(now_s) {
            None => "has expired".to_owned(),
            Some(left_s) if left_s < 2 * HOUR_S => format!("expires in {} min", left_s / 60),
            Some(left_s) if left_s < 2 * DAY_S => format!("expires in {} hours", left_s / HOUR_S),
            Some(left_s) => format!("expires in {} days", left_s / DAY_S),
        };
        Some((position, text))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn days(begins: u64, expires: u64) -> Validity {
        Validity { begins_s: begins * DAY_S, expires_s: expires * DAY_S }
    }

    fn warning(chain: &[Validity], now_s: u64) -> Option<(usize, String)> {
        Validity::most_urgent(chain, UNIX_EPOCH + Duration::from_secs(now_s))
    }

    #[test]
    fn warnings_begin_with_the_last_quarter_or_the_last_60_days() {
        for (lifetime, from_s, text) in [
            (825, 765 * DAY_S, "expires in 60 days"),
            (28, 21 * DAY_S, "expires in 7 days"),
            (1, 18 * HOUR_S, "expires in 6 hours"),
        ] {
            let chain = [days(0, lifetime)];
            assert_eq!(warning(&chain, from_s - 1), None);
            assert_eq!(warning(&chain, from_s).unwrap().1, text);
            assert_eq!(warning(&chain, lifetime * DAY_S - 60).unwrap().1, "expires in 1 min");
            assert_eq!(warning(&chain, lifetime * DAY_S + 1).unwrap().1, "has expired");
        }
    }

    #[test]
    fn a_short_certificate_does_not_hide_the_end_of_its_authority() {
        let chain = [days(3600, 3604), days(0, 3650)];
        assert_eq!(warning(&chain, 3600 * DAY_S), Some((1, "expires in 50 days".to_owned())));
        assert_eq!(warning(&chain, 3603 * DAY_S), Some((0, "expires in 24 hours".to_owned())));
    }
}
