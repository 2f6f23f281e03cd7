//! Asks the `Deserialize` of a type what it expects at one place within a value.
//!
//! A probe follows a path of fields and variants, and ends with an error that describes the type
//! there. It builds no value on the way, except for earlier elements of a tuple. Those samples
//! never reach a conversion or a parser of the service, which could panic.

use std::any::type_name;
use std::fmt::Display;
use std::marker::PhantomData;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The maximum nesting of a sample value.
const SAMPLE_DEPTH_MAX: usize = 8;

type Name = &'static str;
type Names = &'static [Name];

/// The kinds of types that postcard encodes differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ShapeKind {
    /// Any other type, or one that a probe cannot reach.
    #[default]
    Other,
    Unsigned,
    Signed,
    Option,
    Sequence,
    Map,
    /// A struct or a tuple.
    Fields,
    Enum,
    U8,
    I8,
    F32,
    F64,
}

/// The type at the end of a path.
#[derive(Debug, Default, Error)]
#[error("the probe has ended")]
pub(super) struct Probed {
    pub(super) kind: ShapeKind,
    /// Equal for equal types within one program. `None` for the content of a variant.
    pub(super) identity: Option<Name>,
    /// The name of the type in Rust. `None` for the content of a variant.
    built: Option<Name>,
    pub(super) name: Name,
    /// The names of the fields or variants, with their aliases.
    pub(super) names: Names,
    /// The number of parts, if they have no names.
    pub(super) unnamed: usize,
    /// The last step of the path leads to no field or variant.
    pub(super) is_missing: bool,
}

impl de::Error for Probed {
    fn custom<T: Display>(_: T) -> Self {
        Probed::default()
    }
}

impl Probed {
    fn missing() -> Self {
        Probed { is_missing: true, ..Probed::default() }
    }
}

/// The type within `T` at the end of a path. Each step is the position of a part.
pub(super) fn probe<T: DeserializeOwned>(path: &[usize]) -> Probed {
    T::deserialize(Probe::Path(path)).err().unwrap_or_default()
}

#[derive(Clone, Copy)]
enum Probe<'a> {
    Path(&'a [usize]),
    /// Builds any value of the type with this name, at this depth.
    Sample(Name, usize),
}

/// The parts of a value. The part at `target` gets `inner`, and those before it get samples.
struct Parts<'a> {
    target: usize,
    inner: Probe<'a>,
    sample: Probe<'a>,
    next: usize,
    length: usize,
}

impl<'a> Probe<'a> {
    /// Ends the path with `here`, or continues into the parts of the type.
    fn enter(self, here: Probed) -> Result<Parts<'a>, Probed> {
        let length = here.names.len() + here.unnamed;
        match self {
            Probe::Path([]) => Err(here),
            Probe::Path([target, rest @ ..]) => Ok(Parts {
                target: *target,
                inner: Probe::Path(rest),
                sample: Probe::Sample("", 0),
                next: 0,
                length,
            }),
            Probe::Sample(_, SAMPLE_DEPTH_MAX) => Err(Probed::default()),
            // The wanted type would be converted from this one.
            Probe::Sample(wanted, _) if here.built.is_some_and(|built| built != wanted) => {
                Err(Probed::default())
            }
            Probe::Sample(_, depth) => {
                let sample = Probe::Sample("", depth + 1);
                let length = if here.kind == ShapeKind::Fields { length } else { 0 };
                Ok(Parts { target: 0, inner: sample, sample, next: 0, length })
            }
        }
    }

    fn build<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Probed> {
        seed.deserialize(match self {
            Probe::Path(_) => self,
            Probe::Sample(_, depth) => Probe::Sample(type_name::<S::Value>(), depth),
        })
    }

    /// A struct can begin with any field if it is read as a map.
    fn named_fields<'de, V: Visitor<'de>>(
        self,
        here: Probed,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        let parts = self.enter(here)?;
        match self {
            Probe::Path(_) => visitor.visit_map(Field(parts)),
            Probe::Sample(..) => visitor.visit_seq(parts),
        }
    }
}

/// The type that the visitor `V` builds.
fn type_of<'de, V: Visitor<'de>>(kind: ShapeKind, unnamed: usize) -> Probed {
    Probed {
        kind,
        identity: Some(type_name::<V>()),
        built: Some(type_name::<V::Value>()),
        unnamed,
        ..Probed::default()
    }
}

/// Whether a type is part of Rust, or is one of two common ones that accept any bytes.
fn is_standard(name: &str) -> bool {
    name.split_once("::")
        .is_none_or(|(from, _)| ["core", "alloc", "std", "bytes", "uuid"].contains(&from))
}

/// Methods for values without parts.
macro_rules! leaves {
    ($($kind:ident, $visit:ident $sample:tt: $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Probed> {
            self.enter(type_of::<V>(ShapeKind::$kind, 0))?;
            if !is_standard(type_name::<V::Value>()) {
                return Err(Probed::default());
            }
            visitor.$visit $sample
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Probed;

    leaves! {
        Unsigned, visit_u8(1): deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128;
        Signed, visit_u8(1): deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128;
        U8, visit_u8(1): deserialize_u8;
        I8, visit_u8(1): deserialize_i8;
        F32, visit_u8(1): deserialize_f32;
        F64, visit_u8(1): deserialize_f64;
        Other, visit_bool(false): deserialize_bool;
        Other, visit_str("1"): deserialize_char deserialize_str deserialize_string;
        Other, visit_bytes(&[1; 16]): deserialize_bytes deserialize_byte_buf;
        Other, visit_unit(): deserialize_unit deserialize_any deserialize_identifier;
    }

    /// serde ignores the value of a field at a position that the struct does not have.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Probed> {
        Err(Probed::missing())
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        match self {
            Probe::Path(_) => visitor.visit_newtype_struct(self),
            Probe::Sample(..) => self.deserialize_tuple(1, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Probed> {
        let parts = self.enter(type_of::<V>(ShapeKind::Option, 1))?;
        if parts.length == 0 { visitor.visit_none() } else { visitor.visit_some(parts.inner) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Probed> {
        visitor.visit_seq(self.enter(type_of::<V>(ShapeKind::Sequence, 1))?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Probed> {
        visitor.visit_map(self.enter(type_of::<V>(ShapeKind::Map, 2))?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        self.deserialize_tuple_struct("", length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: Name,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        visitor.visit_seq(self.enter(Probed { name, ..type_of::<V>(ShapeKind::Fields, length) })?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: Name,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        self.named_fields(Probed { name, names, ..type_of::<V>(ShapeKind::Fields, 0) }, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: Name,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        visitor.visit_enum(self.enter(Probed {
            name,
            names,
            ..type_of::<V>(ShapeKind::Enum, 0)
        })?)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Probed;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Probed> {
        let position = self.next;
        self.next += 1;
        let probe = if position == self.target { self.inner } else { self.sample };
        (position < self.length).then(|| probe.build(seed)).transpose()
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Probed;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Probed> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Probed> {
        seed.deserialize(self.inner)
    }

    /// The usual maps call this, so their values need no sample of a key.
    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>, Probed> {
        match self.target {
            0 => drop(self.next_key_seed(key)?),
            _ => drop(self.next_value_seed(value)?),
        }
        Ok(None)
    }
}

impl<'de, 'a> EnumAccess<'de> for Parts<'a> {
    type Error = Probed;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Probe<'a>), Probed> {
        Ok((self.identify_target(seed)?, self.inner))
    }
}

impl Parts<'_> {
    fn identify_target<'de, S: DeserializeSeed<'de>>(&self, seed: S) -> Result<S::Value, Probed> {
        seed.deserialize(self.target.into_deserializer()).map_err(|_: Probed| Probed::missing())
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Probed;

    fn unit_variant(self) -> Result<(), Probed> {
        self.build(PhantomData)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Probed> {
        self.build(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        unnamed: usize,
        visitor: V,
    ) -> Result<V::Value, Probed> {
        visitor.visit_seq(self.enter(Probed {
            kind: ShapeKind::Fields,
            unnamed,
            ..Probed::default()
        })?)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Probed> {
        self.named_fields(Probed { kind: ShapeKind::Fields, names, ..Probed::default() }, visitor)
    }
}

/// A struct with only the target field.
struct Field<'a>(Parts<'a>);

impl<'de> MapAccess<'de> for Field<'_> {
    type Error = Probed;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Probed> {
        self.0.next += 1;
        (self.0.next == 1).then(|| self.0.identify_target(seed)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Probed> {
        seed.deserialize(self.0.inner)
    }
}
