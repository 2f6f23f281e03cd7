//! The values of SQLite: their hashes, their sizes, and copies of them.

use rusqlite::types::{Assign, ValueRef};
use rusqlite::{Row, ToSql};
use twox_hash::XxHash3_64;

/// A value with its own bytes. A text need not be valid UTF-8.
pub(crate) enum StoredValue {
    Null,
    Integer(i64),
    Real(f64),
    Text(Vec<u8>),
    Blob(Vec<u8>),
}

impl StoredValue {
    pub(crate) fn borrow_all(row: &[Self]) -> Vec<ValueRef<'_>> {
        row.iter().map(Self::borrow).collect()
    }

    pub(crate) fn borrow(&self) -> ValueRef<'_> {
        match self {
            StoredValue::Null => ValueRef::Null,
            StoredValue::Integer(number) => ValueRef::Integer(*number),
            StoredValue::Real(number) => ValueRef::Real(*number),
            StoredValue::Text(bytes) => ValueRef::Text(bytes),
            StoredValue::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }
}

impl ToSql for StoredValue {
    fn to_sql(&self, assign: Assign) -> rusqlite::Result<()> {
        self.borrow().to_sql(assign)
    }
}

impl From<ValueRef<'_>> for StoredValue {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => StoredValue::Null,
            ValueRef::Integer(number) => StoredValue::Integer(number),
            ValueRef::Real(number) => StoredValue::Real(number),
            ValueRef::Text(bytes) => StoredValue::Text(bytes.to_vec()),
            ValueRef::Blob(bytes) => StoredValue::Blob(bytes.to_vec()),
        }
    }
}

pub(crate) fn values_of<'a>(row: &'a Row<'_>) -> impl Iterator<Item = ValueRef<'a>> {
    (0..row.as_ref().column_count()).filter_map(|index| row.get_ref(index).ok())
}

/// Continues a hash with a value and its type.
pub(crate) fn hash_value(hash: u64, value: ValueRef<'_>) -> u64 {
    let (kind, bytes): (u64, &[u8]) = match value {
        ValueRef::Null => (0, &[]),
        ValueRef::Integer(number) => (1, &number.to_le_bytes()),
        ValueRef::Real(number) => (2, &number.to_le_bytes()),
        ValueRef::Text(bytes) => (3, bytes),
        ValueRef::Blob(bytes) => (4, bytes),
    };
    XxHash3_64::oneshot_with_seed(hash.wrapping_add(kind), bytes)
}

/// What a value counts towards the limits of results.
pub(crate) fn size_of_value(value: ValueRef<'_>) -> usize {
    match value {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes.len() + 16,
        _ => 16,
    }
}

/// An expression for [`size_of_value`] of a column. It reads no long value.
pub(crate) fn size_in_sql(column: &str) -> String {
    format!("16 + iif(typeof({column}) IN ('text', 'blob'), octet_length({column}), 0)")
}
