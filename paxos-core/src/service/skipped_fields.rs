//! Finds a field that `skip_serializing_if` omits from a value.
//!
//! postcard stores no names of fields. Its decoder takes the next bytes for the omitted field, and
//! can return another valid value with the same encoding. Only the original value shows that.

use std::fmt::Error;

use serde::ser::{self, Serialize, Serializer};

/// The name of a field that the encoding of the value omits.
pub(crate) fn skipped_field(value: &impl Serialize) -> Option<&'static str> {
    let mut search = Search(None);
    // A value that cannot be serialized has an encoding of its own.
    value.serialize(&mut search).ok();
    search.0
}

/// A serializer without output.
struct Search(Option<&'static str>);

type Name = &'static str;

/// Methods for values without parts.
macro_rules! ignore {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<(), Error> {
            Ok(())
        }
    )*};
}

/// Methods that begin a value with several parts.
macro_rules! begin {
    ($($method:ident($($argument:ty),*) -> $parts:ident)*) => {$(
        type $parts = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

/// Methods for values with one part.
macro_rules! descend {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* part: &T) -> Result<(), Error> {
            part.serialize(self)
        }
    )*};
}

/// A trait whose methods receive the parts of a value.
macro_rules! parts {
    ($parts:ident: $($method:ident($($name:ty)?))* $(, $skip:ident)?) => {
        impl ser::$parts for &mut Search {
            type Ok = ();
            type Error = Error;

            $(fn $method<T>(&mut self, $(_: $name,)? part: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                part.serialize(&mut **self)
            })*

            $(fn $skip(&mut self, name: Name) -> Result<(), Error> {
                self.0 = Some(name);
                Ok(())
            })?

            ignore! { end() }
        }
    };
}

impl Serializer for &mut Search {
    type Ok = ();
    type Error = Error;

    ignore! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit()
        serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    descend! {
        serialize_some() serialize_newtype_struct(Name) serialize_newtype_variant(Name, u32, Name)
    }

    begin! {
        serialize_seq(Option<usize>) -> SerializeSeq
        serialize_tuple(usize) -> SerializeTuple
        serialize_tuple_struct(Name, usize) -> SerializeTupleStruct
        serialize_tuple_variant(Name, u32, Name, usize) -> SerializeTupleVariant
        serialize_map(Option<usize>) -> SerializeMap
        serialize_struct(Name, usize) -> SerializeStruct
        serialize_struct_variant(Name, u32, Name, usize) -> SerializeStructVariant
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

parts!(SerializeSeq: serialize_element());
parts!(SerializeTuple: serialize_element());
parts!(SerializeTupleStruct: serialize_field());
parts!(SerializeTupleVariant: serialize_field());
parts!(SerializeMap: serialize_key() serialize_value());
parts!(SerializeStruct: serialize_field(Name), skip_field);
parts!(SerializeStructVariant: serialize_field(Name), skip_field);
