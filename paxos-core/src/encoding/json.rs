//! Gives every map and every float a JSON form. JSON has only texts as keys, so a key such as a
//! tuple or a struct becomes a text that contains its JSON.

use std::io;

use serde::ser::{self, Error, Serialize, SerializeMap, Serializer};

/// The JSON of a value, as the HTTP interface sends it. If JSON has no form for the key of a map,
/// the key is a text with its JSON: `{"[1,2]":true}`. A float that JSON lacks is one of the texts
/// `"NaN"`, `"Infinity"` and `"-Infinity"`.
///
/// # Errors
/// If the `Serialize` implementation of the value fails.
pub fn to_json<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<String> {
    serde_json::to_string(&TextKeys(value))
}

/// Wraps a value, a serializer or one of its parts.
struct TextKeys<T>(T);

impl<T: Serialize + ?Sized> Serialize for TextKeys<&T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(TextKeys(serializer))
    }
}

type Name = &'static str;

macro_rules! plain {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method(self, $($argument: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($argument),*)
        }
    )*};
}

macro_rules! with_value {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<T>(self, $($argument: $type,)* value: &T) -> Result<S::Ok, S::Error>
        where
            T: Serialize + ?Sized,
        {
            self.0.$method($($argument,)* &TextKeys(value))
        }
    )*};
}

macro_rules! with_parts {
    ($($part:ident $method:ident($($argument:ident: $type:ty),*))*) => {$(
        type $part = TextKeys<S::$part>;

        fn $method(self, $($argument: $type),*) -> Result<Self::$part, S::Error> {
            self.0.$method($($argument),*).map(TextKeys)
        }
    )*};
}

impl<S: Serializer> Serializer for TextKeys<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    plain! {
        serialize_i8(value: i8) serialize_i16(value: i16) serialize_i32(value: i32)
        serialize_u8(value: u8) serialize_u16(value: u16) serialize_u32(value: u32)
        serialize_i64(value: i64) serialize_i128(value: i128)
        serialize_u64(value: u64) serialize_u128(value: u128)
        serialize_bool(value: bool) serialize_char(value: char) serialize_str(value: &str)
        serialize_bytes(value: &[u8]) serialize_none() serialize_unit()
        serialize_unit_struct(name: Name)
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }

    fn serialize_f32(self, value: f32) -> Result<S::Ok, S::Error> {
        if value.is_finite() {
            self.0.serialize_f32(value)
        } else {
            self.serialize_f64(value.into())
        }
    }

    /// serde_json would write `null`, which looks like a missing value.
    fn serialize_f64(self, value: f64) -> Result<S::Ok, S::Error> {
        match value {
            f64::INFINITY => self.0.serialize_str("Infinity"),
            f64::NEG_INFINITY => self.0.serialize_str("-Infinity"),
            _ if value.is_nan() => self.0.serialize_str("NaN"),
            _ => self.0.serialize_f64(value),
        }
    }

    with_value! {
        serialize_some()
        serialize_newtype_struct(name: Name)
        serialize_newtype_variant(name: Name, index: u32, variant: Name)
    }

    with_parts! {
        SerializeSeq serialize_seq(length: Option<usize>)
        SerializeMap serialize_map(length: Option<usize>)
        SerializeTuple serialize_tuple(length: usize)
        SerializeStruct serialize_struct(name: Name, length: usize)
        SerializeTupleStruct serialize_tuple_struct(name: Name, length: usize)
        SerializeTupleVariant
            serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize)
        SerializeStructVariant
            serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize)
    }
}

macro_rules! parts {
    ($($part:ident $method:ident($($name:ident)?))*) => {$(
        impl<S: ser::$part> ser::$part for TextKeys<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn $method<T>(&mut self, $($name: Name,)? value: &T) -> Result<(), S::Error>
            where
                T: Serialize + ?Sized,
            {
                self.0.$method($($name,)? &TextKeys(value))
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

parts! {
    SerializeSeq serialize_element()
    SerializeTuple serialize_element()
    SerializeTupleStruct serialize_field()
    SerializeTupleVariant serialize_field()
    SerializeStruct serialize_field(name)
    SerializeStructVariant serialize_field(name)
}

impl<S: SerializeMap> SerializeMap for TextKeys<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), S::Error> {
        match serde_json::Serializer::new(io::sink()).collect_map([(key, ())]) {
            Ok(()) => self.0.serialize_key(key),
            Err(_) => self.0.serialize_key(&to_json(key).map_err(S::Error::custom)?),
        }
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.0.serialize_value(&TextKeys(value))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.0.end()
    }
}
