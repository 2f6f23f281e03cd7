//! JSON and query parameters as one tree, from which any type can be read.
//!
//! Unlike `serde_json::Value`, the tree keeps repeated keys, so that they are errors. It gives a
//! number from a string where the type asks for one, because JavaScript has no integers of 64 bits.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{Deserialize, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

use super::long_integers;

/// A value of a request.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum InputTree {
    /// JSON that is no array and no object.
    Scalar(Value),
    /// The value of a query parameter, or a key of an object.
    Text(String),
    Array(Vec<InputTree>),
    Object(Vec<(String, InputTree)>),
}

impl InputTree {
    /// Whether a parameter with this text means the same.
    pub(super) fn equals_text(&self, text: &str) -> bool {
        match self {
            InputTree::Scalar(Value::String(string)) | InputTree::Text(string) => string == text,
            InputTree::Scalar(value) => text.parse::<Value>().is_ok_and(|parsed| parsed == *value),
            InputTree::Array(_) | InputTree::Object(_) => false,
        }
    }

    /// The text of a parameter is JSON where its type asks for several values.
    fn parsed(self) -> Result<Self, Error> {
        let InputTree::Text(text) = &self else { return Ok(self) };
        if long_integers::as_floats(text.as_bytes()).is_some() {
            return Err(serde::de::Error::custom("write an integer beyond 64 bits as a string"));
        }
        let no_json = |error| serde::de::Error::custom(format_args!("expected JSON: {error}"));
        serde_json::from_str(text).map_err(no_json)
    }

    fn as_text(&self) -> Option<&str> {
        match self {
            InputTree::Scalar(Value::String(text)) | InputTree::Text(text) => Some(text),
            _ => None,
        }
    }
}

fn entries<'de>(
    object: Vec<(String, InputTree)>,
) -> MapDeserializer<'de, impl Iterator<Item = (InputTree, InputTree)>, Error> {
    MapDeserializer::new(object.into_iter().map(|(key, value)| (InputTree::Text(key), value)))
}

macro_rules! numbers_from_text {
    ($($method:ident => $visit:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.as_text().and_then(|text| text.parse().ok()) {
                Some(number) => visitor.$visit(number),
                None => self.deserialize_any(visitor),
            }
        }
    )*};
}

/// A float is read from its digits. The cast of an `f64` would round twice, or give infinity.
macro_rules! floats_from_digits {
    ($($method:ident => $visit:ident($float:ty),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let float: Option<$float> = match &self {
                InputTree::Scalar(Value::Number(number)) => number.to_string().parse().ok(),
                other => other.as_text().and_then(|text| text.parse().ok()),
            };
            match float {
                Some(float) if float.is_finite() => visitor.$visit(float),
                Some(_) => {
                    Err(serde::de::Error::custom(concat!("expected a finite ", stringify!($float))))
                }
                None => self.deserialize_any(visitor),
            }
        }
    )*};
}

macro_rules! several_values {
    ($($method:ident($($argument:ty),*),)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Error> {
            self.parsed()?.deserialize_any(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for InputTree {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            InputTree::Scalar(value) => value.deserialize_any(visitor),
            InputTree::Text(text) => visitor.visit_string(text),
            InputTree::Array(items) => {
                SeqDeserializer::new(items.into_iter()).deserialize_any(visitor)
            }
            InputTree::Object(object) => entries(object).deserialize_any(visitor),
        }
    }

    /// A parameter without a value, such as `?follow`, is true.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let InputTree::Text(text) = &self else { return self.deserialize_any(visitor) };
        match text.to_ascii_lowercase().as_str() {
            "" | "true" | "1" | "yes" | "on" => visitor.visit_bool(true),
            "false" | "0" | "no" | "off" => visitor.visit_bool(false),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            InputTree::Scalar(Value::Null) => visitor.visit_none(),
            value => visitor.visit_some(value),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            InputTree::Scalar(value) => value.deserialize_enum(name, variants, visitor),
            InputTree::Text(ref text) if text.starts_with('{') => {
                self.parsed()?.deserialize_enum(name, variants, visitor)
            }
            InputTree::Text(text) => visitor.visit_enum(text.into_deserializer()),
            InputTree::Object(object) if object.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(entries(object)))
            }
            _ => Err(serde::de::Error::custom(format!(
                "expected a string, or an object with one key, out of {}",
                variants.join(", ")
            ))),
        }
    }

    numbers_from_text! {
        deserialize_u8 => visit_u64,
        deserialize_u16 => visit_u64,
        deserialize_u32 => visit_u64,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_i8 => visit_i64,
        deserialize_i16 => visit_i64,
        deserialize_i32 => visit_i64,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
    }

    floats_from_digits! {
        deserialize_f32 => visit_f32(f32),
        deserialize_f64 => visit_f64(f64),
    }

    several_values! {
        deserialize_seq(),
        deserialize_tuple(usize),
        deserialize_tuple_struct(&'static str, usize),
        deserialize_map(),
        deserialize_struct(&'static str, &'static [&'static str]),
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct identifier ignored_any
    }
}

impl IntoDeserializer<'_, Error> for InputTree {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserialize<'de> for InputTree {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = InputTree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<InputTree, E> {
        Ok(InputTree::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<InputTree, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(InputTree::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<InputTree, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(InputTree::Object)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    use super::InputTree;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Command {
        Unit,
        Pair(i64, String),
        Fields { limit: Option<u64>, by_id: BTreeMap<u32, bool> },
    }

    proptest! {
        #[test]
        fn the_tree_gives_what_serde_json_gives(
            (number, text) in any::<(i64, String)>(),
            (limit, by_id) in any::<(Option<u64>, BTreeMap<u32, bool>)>(),
        ) {
            let fields = Command::Fields { limit, by_id };
            let commands = [Command::Unit, Command::Pair(number, text), fields];
            let tree: InputTree = serde_json::from_str(&serde_json::to_string(&commands)?)?;
            prop_assert_eq!(Vec::<Command>::deserialize(tree)?, commands);
        }
    }
}
