//! Formats times, given in milliseconds since 1970, in UTC.

use jiff::Timestamp;

/// The time of day: `HH:MM:SSZ`.
pub fn time_of_day(millis: u64) -> String {
    timestamp(millis).strftime("%H:%M:%SZ").to_string()
}

/// Date and time as in RFC 3339, with milliseconds.
pub fn rfc3339(millis: u64) -> String {
    format!("{:.3}", timestamp(millis))
}

/// Times beyond the year 9999 become the last moment of that year.
fn timestamp(millis: u64) -> Timestamp {
    let millis = i64::try_from(millis).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_utc() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(1_732_802_531_042), "2024-11-28T14:02:11.042Z");
        assert_eq!(time_of_day(1_732_802_531_042), "14:02:11Z");
        assert!(rfc3339(u64::MAX).starts_with("9999-12-30"));
    }
}
