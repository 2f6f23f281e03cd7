//! The version in every JSON object.

use paxos_core::internal::to_json;
use serde::{Deserialize, Serialize};

/// The version of the JSON format.
const VERSION: u32 = 1;

/// A JSON object with the version of its format, `"v":1`, as the first field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<T> {
    v: u32,
    #[serde(flatten)]
    body: T,
}

impl<T: Serialize> Versioned<T> {
    /// Adds the version to a struct or a map.
    pub fn of(body: T) -> Self {
        Versioned { v: VERSION, body }
    }

    /// The object as text, for a body of any form. A body without fields, such as a number, a text
    /// or a tuple, becomes the field `value`.
    ///
    /// # Errors
    /// If the `Serialize` implementation of the body fails.
    pub fn to_json(&self) -> serde_json::Result<String> {
        let body = to_json(&self.body)?;
        let version = format!(r#"{{"v":{}}}"#, self.v);
        if body.starts_with('{') {
            return Ok(merged(version, &body));
        }
        // serde flattens `None`, a unit and a variant without data, and refuses the other forms.
        let flattened = serde_json::to_string(self);
        Ok(flattened.unwrap_or_else(|_| merged(version, &format!(r#"{{"value":{body}}}"#))))
    }

    /// Like [`Self::to_json`], followed by the fields of a struct.
    pub(super) fn to_json_with(&self, fields: &impl Serialize) -> serde_json::Result<String> {
        Ok(merged(self.to_json()?, &to_json(fields)?))
    }
}

/// Adds a field to a JSON object that is not empty. Its value is JSON already.
pub fn with_field(mut object: String, name: &str, json: &str) -> String {
    object.pop();
    object.extend([",\"", name, "\":", json, "}"]);
    object
}

/// The fields of two JSON objects. The first one is not empty.
fn merged(mut first: String, second: &str) -> String {
    let rest = &second[1..];
    if rest.trim() != "}" {
        first.pop();
        first.extend([",", rest]);
    }
    first
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Serialize)]
    enum Form {
        Unit,
        Newtype(u8),
        Tuple(u8, u8),
        Struct { id: u128 },
    }

    #[track_caller]
    fn assert_fields(body: impl Serialize, fields: &str) {
        let body = Versioned::of(body);
        let text = body.to_json().unwrap();
        assert_eq!(text, format!(r#"{{"v":1{fields}}}"#));
        if let Ok(released) = serde_json::to_string(&body) {
            assert_eq!(text, released);
        }
    }

    #[test]
    fn every_form_becomes_an_object() {
        assert_fields(u128::MAX, &format!(r#","value":{}"#, u128::MAX));
        assert_fields(-0.5, r#","value":-0.5"#);
        assert_fields(f64::NAN, r#","value":"NaN""#);
        assert_fields((f32::INFINITY, f64::NEG_INFINITY), r#","value":["Infinity","-Infinity"]"#);
        assert_fields(Some(true), r#","value":true"#);
        assert_fields("{\n", r#","value":"{\n""#);
        assert_fields((1, 'a'), r#","value":[1,"a"]"#);
        assert_fields(bytes::Bytes::from("a"), r#","value":[97]"#);
        assert_fields(vec![Form::Unit], r#","value":["Unit"]"#);
        assert_fields((), "");
        assert_fields(None::<u8>, "");
        assert_fields(Form::Unit, r#","Unit":null"#);
        assert_fields(Form::Newtype(1), r#","Newtype":1"#);
        assert_fields(Form::Tuple(1, 2), r#","Tuple":[1,2]"#);
        assert_fields(Form::Struct { id: 1 }, r#","Struct":{"id":1}"#);
        assert_fields(BTreeMap::<u8, u8>::new(), "");
        assert_fields(BTreeMap::from([(1, 2)]), r#","1":2"#);
        assert_fields(BTreeMap::from([("v", 7)]), r#","v":7"#);
        assert_fields([Some(BTreeMap::from([((1, 2), 3)]))], r#","value":[{"[1,2]":3}]"#);
    }
}
