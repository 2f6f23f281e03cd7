//! The bytes of a row in an export: the number of its values, and then the values.

use std::io::{self, BufRead, Read, Write};

use rusqlite::types::ValueRef;

use crate::values::StoredValue;

/// For the fuzzer: decodes the rows of an export, and encodes them again.
#[doc(hidden)]
pub fn recode_rows(mut export: &[u8]) -> io::Result<Vec<u8>> {
    let mut again = Vec::new();
    while !export.is_empty() {
        let row = read_row(&mut export)?;
        write_row(&mut again, &StoredValue::borrow_all(&row))?;
    }
    Ok(again)
}

/// A value is its type and a number: itself, or the length of the bytes that follow.
pub(crate) fn write_row(to: &mut dyn Write, values: &[ValueRef<'_>]) -> io::Result<()> {
    to.write_all(&(values.len() as u16).to_le_bytes())?;
    values.iter().try_for_each(|value| {
        let (kind, number, bytes): (u8, i64, &[u8]) = match *value {
            ValueRef::Null => return to.write_all(&[0]),
            ValueRef::Integer(number) => (1, number, &[]),
            ValueRef::Real(number) => {
                return to.write_all(&[[2].as_slice(), &number.to_le_bytes()].concat());
            }
            ValueRef::Text(bytes) => (3, bytes.len() as i64, bytes),
            ValueRef::Blob(bytes) => (4, bytes.len() as i64, bytes),
        };
        write_number(to, kind, number)?;
        to.write_all(bytes)
    })
}

/// One byte has the type and the number of bytes that follow. So an export is rarely larger than
/// its database.
fn write_number(to: &mut dyn Write, kind: u8, number: i64) -> io::Result<()> {
    let folded = ((number << 1) ^ (number >> 63)) as u64;
    let length = 8 - folded.leading_zeros() as usize / 8;
    to.write_all(&[kind | (length as u8) << 4])?;
    to.write_all(&folded.to_le_bytes()[..length])
}

/// `None` at the end of a list.
pub(crate) fn next_row(from: &mut dyn BufRead) -> io::Result<Option<Vec<StoredValue>>> {
    Ok(Some(read_row(from)?).filter(|row| !row.is_empty()))
}

pub(crate) fn read_row(from: &mut dyn BufRead) -> io::Result<Vec<StoredValue>> {
    (0..u16::from_le_bytes(read_array(from)?)).map(|_| read_value(from)).collect()
}

fn read_value(from: &mut dyn BufRead) -> io::Result<StoredValue> {
    let [head] = read_array(from)?;
    let mut folded = [0; 8];
    from.read_exact(&mut folded[..usize::from(head >> 4).min(8)])?;
    let folded = u64::from_le_bytes(folded);
    let number = (folded >> 1) ^ (folded & 1).wrapping_neg();
    let mut read_bytes = || {
        let mut bytes = Vec::new();
        if Read::take(&mut *from, number).read_to_end(&mut bytes)? as u64 == number {
            Ok(bytes)
        } else {
            Err(io::Error::from(io::ErrorKind::UnexpectedEof))
        }
    };
    match head & 0xf {
        0 => Ok(StoredValue::Null),
        1 => Ok(StoredValue::Integer(number as i64)),
        2 => read_array(from).map(|bytes| StoredValue::Real(f64::from_le_bytes(bytes))),
        3 => read_bytes().map(StoredValue::Text),
        4 => read_bytes().map(StoredValue::Blob),
        _ => Err(io::Error::other("the export has a value of an unknown type")),
    }
}

fn read_array<const N: usize>(from: &mut dyn BufRead) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}
