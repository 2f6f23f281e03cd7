//! Texts that users have saved.

use std::ops::{Index, RangeFrom};

/// A text or its UTF-8 without the byte order mark that editors on Windows put before it.
pub fn without_bom<T>(text: &T) -> &T
where
    T: AsRef<[u8]> + Index<RangeFrom<usize>, Output = T> + ?Sized,
{
    const MARK: &[u8] = "\u{feff}".as_bytes();
    if text.as_ref().starts_with(MARK) { &text[MARK.len()..] } else { text }
}
