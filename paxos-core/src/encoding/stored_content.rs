//! Hashes the values in a database without their types.
//!
//! A program can add a field to a stored type without a new `VERSION`, as long as that field is
//! empty. During its rollout, the replicas then write other bytes for the same value. So this hash
//! leaves out all that is empty. The encoding does not tell a struct from a map, or a tuple from a
//! sequence, so it leaves out their empty entries too.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use twox_hash::XxHash3_64;

use super::survey::ContentHash;
use super::{Encoding, self_describing};

/// The hash of a value; `None` if all its parts are nil, zero, false or without elements.
struct StoredContent(Option<ContentHash>);

struct ContentVisitor;

impl ContentHash {
    /// Appends a key of a database, with its value in the self-describing encoding or in any other.
    #[doc(hidden)]
    #[must_use]
    pub fn then_entry(self, key: &[u8], value: &[u8]) -> Self {
        let is_described = Encoding::of(value) == Encoding::SelfDescribing;
        let content = is_described.then(|| self_describing::decode_known(value).ok()).flatten();
        let StoredContent(value) = content.unwrap_or_else(|| StoredContent::of_bytes(value));
        self.then(ContentHash::of(XxHash3_64::oneshot(key))).then(value.unwrap_or_default())
    }
}

impl StoredContent {
    fn of_number(number: u64) -> Self {
        StoredContent((number != 0).then(|| ContentHash::of(number)))
    }

    fn of_bytes(bytes: &[u8]) -> Self {
        StoredContent((!bytes.is_empty()).then(|| ContentHash::of(XxHash3_64::oneshot(bytes))))
    }

    fn add(&mut self, part: ContentHash) {
        // After one multiplication, the sums of small numbers could still be equal.
        self.0 = Some(self.0.unwrap_or_default().plus(part.then(ContentHash::of(0))));
    }
}

impl<'de> Deserialize<'de> for StoredContent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = StoredContent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<StoredContent, E> {
        Ok(StoredContent(None))
    }

    /// The encoding marks a `Some` only around a nil.
    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<StoredContent, D::Error> {
        StoredContent::deserialize(inner).map(|_| StoredContent::of_number(1))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<StoredContent, E> {
        self.visit_u64(value.into())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<StoredContent, E> {
        self.visit_u64(number as u64)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<StoredContent, E> {
        Ok(StoredContent::of_number(number))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<StoredContent, E> {
        // The bits of a NaN depend on the processor.
        self.visit_u64(if number.is_nan() { u64::MAX } else { number.to_bits() })
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<StoredContent, E> {
        self.visit_bytes(text.as_bytes())
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<StoredContent, E> {
        Ok(StoredContent::of_bytes(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<StoredContent, A::Error> {
        let mut sum = StoredContent(None);
        let mut position = ContentHash::default();
        while let Some(StoredContent(element)) = elements.next_element()? {
            position.exact += 1;
            if let Some(element) = element {
                sum.add(position.then(element));
            }
        }
        Ok(sum)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<StoredContent, A::Error> {
        let mut sum = StoredContent(None);
        while let Some((StoredContent(key), StoredContent(value))) = entries.next_entry()? {
            if let Some(value) = value {
                sum.add(key.unwrap_or_default().then(value));
            }
        }
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde_json::json;

    use super::*;

    fn hash(value: &impl Serialize) -> ContentHash {
        ContentHash::default().then_entry(b"key", &Encoding::SelfDescribing.encode(value).unwrap())
    }

    #[test]
    fn an_empty_field_does_not_count_at_any_depth() {
        let old = json!({"name": "ada", "seats": [{"row": 3}]});
        let new = json!({
            "note": null, "name": "ada", "seats": [{"row": 3, "paid": false}],
            "more": {"tags": [], "text": "", "fee": 0.0, "place": [0, 0]},
        });
        assert_eq!(hash(&old), hash(&new));
        assert_eq!(hash(&(Some(()), old)), hash(&(Some(()), new)));
    }

    #[test]
    fn only_the_exact_hash_has_the_order_of_a_sequence() {
        assert_ne!(hash(&[1, 2]).exact, hash(&[2, 1]).exact);
        assert_eq!(hash(&[1, 2]).unordered, hash(&[2, 1]).unordered);
    }

    #[test]
    fn other_content_gives_another_hash() {
        let values = [
            json!({"a": 1, "b": 2}),
            json!({"a": 2, "b": 1}),
            json!({"a": 1}),
            json!({"a": -1}),
            json!({"a": "1"}),
            json!({"a": [1, 4]}),
            json!({"a": [2, 3]}),
            json!({"a": {"b": 1.5}}),
            json!(null),
        ];
        let mut hashes = Vec::from_iter(values.iter().map(hash));
        let raw = [(&b"key"[..], &b"a"[..]), (b"key", b"b"), (b"other", b"a"), (b"other", b"")];
        hashes.extend(raw.map(|(key, value)| ContentHash::default().then_entry(key, value)));
        let distinct =
            std::collections::BTreeSet::from_iter(hashes.iter().map(|hash| hash.unordered));
        assert_eq!(distinct.len(), hashes.len());
    }
}
