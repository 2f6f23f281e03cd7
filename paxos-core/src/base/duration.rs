//! Durations as text: `250ms`, `1.5s`, `1h30m`, `7d`.

use std::time::Duration;

use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};
use jiff::{SignedDuration, Span, SpanRelativeTo};
use serde::{Deserialize, Deserializer, Serializer};
use thiserror::Error;

/// An error quotes this much of its text.
const QUOTED_BYTES_MAX: usize = 80;

/// The text is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0:?} is not a duration: write numbers with units, such as 250ms, 1.5s or 1h30m")]
pub struct DurationError(String);

/// Parses a duration. A day has 24 hours.
///
/// # Errors
/// `DurationError` if the text is not a duration or is negative, or if a comma in it could
/// separate thousands.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let days = |span: Span| span.to_duration(SpanRelativeTo::days_are_24_hours());
    let parsed = SpanParser::new().parse_span(text).and_then(days).ok();
    let positive = parsed.and_then(|duration| Duration::try_from(duration).ok());
    if let Some(duration) = positive
        && !may_have_thousands(text)
    {
        return Ok(duration);
    }
    let end = text.floor_char_boundary(QUOTED_BYTES_MAX);
    let ellipsis = if end < text.len() { "..." } else { "" };
    Err(DurationError(format!("{}{ellipsis}", &text[..end])))
}

/// Whether a comma, as in `3,600s`, can be a decimal mark or a separator of thousands.
fn may_have_thousands(text: &str) -> bool {
    let mut numbers = text.split(|character: char| !character.is_ascii_digit() && character != ',');
    numbers.any(|number| {
        number.split_once(',').is_some_and(|(high, low)| {
            (1..=3).contains(&high.len()) && !high.starts_with('0') && low.len() == 3
        })
    })
}

/// Formats a duration so that [`parse_duration`] reads the same value.
pub fn format_duration(duration: Duration) -> String {
    let signed = SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX);
    SpanPrinter::new().spacing(Spacing::None).duration_to_string(&signed)
}

/// Serializes as text, for `#[serde(with = "crate::base::duration")]`.
pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&format_duration(*value))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    parse_duration(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// For `#[serde(with = "crate::base::duration::optional")]`.
pub(crate) mod optional {
    use super::{Deserialize, Deserializer, Duration, Serializer, format_duration, parse_duration};

    pub fn serialize<S: Serializer>(value: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => to.serialize_some(&format_duration(*value)),
            None => to.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| parse_duration(&text)).transpose().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_comma_is_a_decimal_mark_only_if_it_cannot_separate_thousands() {
        let millis = |text| parse_duration(text).ok().map(|duration| duration.as_millis());
        let expected = [None, None, Some(1500), Some(250), Some(3_900_000)];
        assert_eq!(["3,600s", "1m 1,000ms", "1,5s", "0,250s", "1h, 300s"].map(millis), expected);
        assert!(parse_duration(&"é".repeat(1000)).unwrap_err().to_string().len() < 200);
    }

    #[test]
    fn durations_are_parsed() {
        for (text, millis) in [
            ("250ms", 250),
            ("1.5s", 1500),
            ("2m", 120_000),
            ("0s", 0),
            ("1h", 3_600_000),
            ("1h30m", 5_400_000),
            ("1d", 86_400_000),
            ("1w 12h", 648_000_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1s ago", "1.s", "1mo", "99999999999999999h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatted_durations_parse_back(nanos in any::<u64>()) {
            let duration = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }
    }
}
