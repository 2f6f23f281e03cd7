//! Finds out which variant of an enum a command, a query or a result is.

use std::fmt::Display;

use serde::ser::{self, Impossible, Serialize, Serializer};
use thiserror::Error;

/// A variant of an enum, as serde names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnumVariant {
    /// Its position.
    pub index: u32,
    /// Its name.
    pub name: &'static str,
}

/// A serializer that ends at the first thing that it sees, and so never visits the content.
struct VariantProbe;

#[derive(Debug, Error)]
#[error("the probe has ended")]
struct VariantFound(Option<EnumVariant>);

type Name = &'static str;

impl EnumVariant {
    /// It looks into options and newtypes. `None` if the value is no enum, or one with `tag` or
    /// `untagged`.
    #[inline]
    pub fn of(value: &impl Serialize) -> Option<Self> {
        value.serialize(VariantProbe).err()?.0
    }
}

impl ser::Error for VariantFound {
    fn custom<T: Display>(_: T) -> Self {
        VariantFound(None)
    }
}

macro_rules! no_variant {
    ($($method:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        #[inline]
        fn $method(self, $(_: $argument),*) -> Result<$result, VariantFound> {
            Err(VariantFound(None))
        }
    )*};
}

macro_rules! variant {
    ($($method:ident($($argument:ty)?) -> $result:ty;)*) => {$(
        #[inline]
        fn $method(
            self,
            _: Name,
            index: u32,
            name: Name,
            $(_: $argument)?
        ) -> Result<$result, VariantFound> {
            Err(VariantFound(Some(EnumVariant { index, name })))
        }
    )*};
}

type NoParts = Impossible<(), VariantFound>;

impl Serializer for VariantProbe {
    type Ok = ();
    type Error = VariantFound;
    type SerializeSeq = NoParts;
    type SerializeTuple = NoParts;
    type SerializeTupleStruct = NoParts;
    type SerializeTupleVariant = NoParts;
    type SerializeMap = NoParts;
    type SerializeStruct = NoParts;
    type SerializeStructVariant = NoParts;

    variant! {
        serialize_unit_variant() -> ();
        serialize_tuple_variant(usize) -> NoParts;
        serialize_struct_variant(usize) -> NoParts;
    }

    no_variant! {
        serialize_bool(bool) -> ();
        serialize_i8(i8) -> ();
        serialize_i16(i16) -> ();
        serialize_i32(i32) -> ();
        serialize_i64(i64) -> ();
        serialize_u8(u8) -> ();
        serialize_u16(u16) -> ();
        serialize_u32(u32) -> ();
        serialize_u64(u64) -> ();
        serialize_f32(f32) -> ();
        serialize_f64(f64) -> ();
        serialize_char(char) -> ();
        serialize_str(&str) -> ();
        serialize_bytes(&[u8]) -> ();
        serialize_none() -> ();
        serialize_unit() -> ();
        serialize_unit_struct(Name) -> ();
        serialize_seq(Option<usize>) -> NoParts;
        serialize_tuple(usize) -> NoParts;
        serialize_tuple_struct(Name, usize) -> NoParts;
        serialize_map(Option<usize>) -> NoParts;
        serialize_struct(Name, usize) -> NoParts;
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of_enum: Name,
        index: u32,
        name: Name,
        _: &T,
    ) -> Result<(), VariantFound> {
        self.serialize_unit_variant(of_enum, index, name)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: Name,
        value: &T,
    ) -> Result<(), VariantFound> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), VariantFound> {
        value.serialize(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;

    use super::*;

    #[derive(Serialize)]
    enum Command {
        Reset,
        #[serde(rename = "Plus")]
        Add(u64),
        Move(u8, u8),
        Rename {
            to: String,
        },
    }

    #[test]
    fn each_form_of_a_variant_has_its_position_and_name() {
        let rename = Command::Rename { to: String::new() };
        let commands = [Command::Reset, Command::Add(7), Command::Move(1, 2), rename];
        for ((index, name), command) in (0..).zip(["Reset", "Plus", "Move", "Rename"]).zip(commands)
        {
            assert_eq!(EnumVariant::of(&command), Some(EnumVariant { index, name }));
        }
        assert_eq!(EnumVariant::of(&(Command::Reset, 1)), None);
        assert_eq!(EnumVariant::of(&7), None);
        assert_eq!(EnumVariant::of(&Some(Command::Reset)), EnumVariant::of(&Command::Reset));
        assert_eq!(EnumVariant::of(&BTreeMap::from([("Reset", 1)])), None);
    }
}
