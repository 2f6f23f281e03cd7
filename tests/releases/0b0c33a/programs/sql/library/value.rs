//! The values of SQLite, in a form that JSON can carry.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use paxos_sqlite::rusqlite::types::{Assign, ValueRef};
use paxos_sqlite::rusqlite::{Error, Result};
use paxos_sqlite::{Row, ToSql};
use serde::{Deserialize, Serialize};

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
    Real(f64),
    Text(String),
    /// In Base64.
    Blob {
        blob: String,
    },
}

impl SqlValue {
    /// A text that is no valid UTF-8 becomes a blob, and an infinite number a text.
    pub fn all_of(row: &Row<'_>) -> Result<Vec<Self>> {
        (0..row.as_ref().column_count()).map(|index| row.get_ref(index).map(Self::of)).collect()
    }

    pub(crate) fn of(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) if number.is_finite() => Self::Real(number),
            ValueRef::Real(number) => Self::Text(if number > 0.0 { "Inf" } else { "-Inf" }.into()),
            ValueRef::Text(bytes) if let Ok(text) = str::from_utf8(bytes) => {
                Self::Text(text.into())
            }
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
                Self::Blob { blob: BASE64_STANDARD.encode(bytes) }
            }
        }
    }
}

impl ToSql for SqlValue {
    fn to_sql(&self, assign: Assign) -> Result<()> {
        match self {
            Self::Null => assign.assign_null(),
            Self::Bool(truth) => truth.to_sql(assign),
            Self::Integer(number) => number.to_sql(assign),
            Self::Real(number) => number.to_sql(assign),
            Self::Text(text) => text.to_sql(assign),
            Self::Blob { blob } => match BASE64_STANDARD.decode(blob) {
                Ok(bytes) => assign.assign_transient_blob(bytes),
                Err(error) => Err(Error::ToSqlConversionFailure(
                    format!("a blob is no Base64: {error}").into(),
                )),
            },
        }
    }
}

impl fmt::Display for SqlValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Integer(number) => number.fmt(f),
            Self::Real(number) => write!(f, "{number:?}"),
            Self::Text(text) | Self::Blob { blob: text } => f.write_str(text),
        }
    }
}
