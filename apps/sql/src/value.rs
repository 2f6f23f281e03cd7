//! The values of SQLite, in a form that JSON can carry.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use paxos_sqlite::rusqlite::types::{Assign, ValueRef};
use paxos_sqlite::rusqlite::{Error, Result};
use paxos_sqlite::{Row, ServiceRefusal, ToSql};
use serde::{Deserialize, Serialize};

/// From this version of the service on, no value changes on its way in or out.
pub(crate) const EXACT_VERSION: u32 = 3;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = r#"null, a number, a text, true, false or {"blob": "BASE64"}"#)]
// An untagged enum hides unknown fields from the check of the request.
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum SqlValue {
    Null,
    /// Only a parameter. SQLite stores 0 or 1.
    Bool(bool),
    Integer(i64),
    /// Only a parameter, which is refused. Versions 1 and 2 round it.
    TooLarge(u64),
    Real(f64),
    Text(String),
    /// In Base64.
    Blob {
        blob: String,
    },
    /// JSON has no number for it.
    Infinite {
        real: Infinity,
    },
    /// A text that is no valid UTF-8, in Base64.
    RawText {
        raw_text: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Infinity {
    #[serde(rename = "Inf")]
    Positive,
    #[serde(rename = "-Inf")]
    Negative,
}

impl SqlValue {
    /// The values of a row.
    pub fn all_of(row: &Row<'_>) -> Result<Vec<Self>> {
        (0..row.as_ref().column_count()).map(|index| row.get_ref(index).map(Self::of)).collect()
    }

    pub(crate) fn of(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) if number.is_finite() => Self::Real(number),
            ValueRef::Real(number) if number > 0.0 => Self::Infinite { real: Infinity::Positive },
            ValueRef::Real(_) => Self::Infinite { real: Infinity::Negative },
            ValueRef::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => Self::Text(text.into()),
                Err(_) => Self::RawText { raw_text: BASE64_STANDARD.encode(bytes) },
            },
            ValueRef::Blob(bytes) => Self::Blob { blob: BASE64_STANDARD.encode(bytes) },
        }
    }

    /// The form that versions 1 and 2 return instead, if they lack this one.
    pub(crate) fn older_form(&self) -> Option<Self> {
        match self {
            Self::Infinite { .. } => Some(Self::Text(self.to_string())),
            Self::RawText { raw_text } => Some(Self::Blob { blob: raw_text.clone() }),
            _ => None,
        }
    }

    /// Refuses a parameter that SQLite would take for another value.
    pub(crate) fn check_exact(&self) -> Result<(), ServiceRefusal> {
        match self {
            Self::TooLarge(_) => Err(ServiceRefusal::new(format!(
                "an integer of SQLite is at most {}: pass a larger one as a text",
                i64::MAX
            ))),
            Self::Real(number) if number.is_nan() => {
                Err(ServiceRefusal::new("SQLite has no NaN: pass null"))
            }
            _ => Ok(()),
        }
    }
}

impl ToSql for SqlValue {
    fn to_sql(&self, assign: Assign) -> Result<()> {
        match self {
            Self::Null => assign.assign_null(),
            Self::Bool(truth) => truth.to_sql(assign),
            Self::Integer(number) => number.to_sql(assign),
            Self::TooLarge(number) => (*number as f64).to_sql(assign),
            Self::Real(number) => number.to_sql(assign),
            Self::Text(text) => text.to_sql(assign),
            Self::Blob { blob } => assign.assign_transient_blob(decode("blob", blob)?),
            Self::Infinite { real: Infinity::Positive } => f64::INFINITY.to_sql(assign),
            Self::Infinite { real: Infinity::Negative } => f64::NEG_INFINITY.to_sql(assign),
            Self::RawText { raw_text } => {
                ValueRef::Text(&decode("raw text", raw_text)?).to_sql(assign)
            }
        }
    }
}

impl fmt::Display for SqlValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Integer(number) => number.fmt(f),
            Self::TooLarge(number) => number.fmt(f),
            Self::Real(number) => write!(f, "{number:?}"),
            Self::Text(text) | Self::Blob { blob: text } | Self::RawText { raw_text: text } => {
                f.write_str(text)
            }
            Self::Infinite { real: Infinity::Positive } => f.write_str("Inf"),
            Self::Infinite { real: Infinity::Negative } => f.write_str("-Inf"),
        }
    }
}

fn decode(what: &str, base64: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD.decode(base64).map_err(|error| {
        Error::ToSqlConversionFailure(format!("a {what} is no Base64: {error}").into())
    })
}
