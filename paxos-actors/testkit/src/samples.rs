//! Builds values of a type from its `Deserialize`: one for each variant and field within it.
//!
//! A sample follows one route into the type, and is empty everywhere else. There is none for the
//! inside of a tagged or untagged enum, or beside a value that rejects both `""` and `"1"`.

use std::any::type_name;
use std::cell::Cell;
use std::fmt::Display;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};

use crate::panics;

/// A type with more routes has no samples.
const ROUTES_MAX: usize = 50_000;

/// The maximum nesting of a sample.
const DEPTH_MAX: usize = 64;

type Name = &'static str;
type Names = &'static [Name];
type SampleError = de::value::Error;

pub(crate) struct Sample<T> {
    /// The positions on the route, up to its last variant.
    pub(crate) variant: Vec<usize>,
    /// The names in the enum of that variant.
    pub(crate) names: Names,
    pub(crate) value: T,
}

/// The samples of `T`. A recursive type occurs up to `levels` times on a route.
pub(crate) fn samples<T: DeserializeOwned>(levels: usize) -> Vec<Sample<T>> {
    let mut samples = Vec::new();
    // A route, its length up to the last variant with the names in that enum, and the types on it.
    let mut pending = vec![(Vec::new(), (0, Names::default()), Vec::new())];
    for _ in 0..ROUTES_MAX {
        let Some((route, variant, mut types)) = pending.pop() else { return samples };
        let (Some(end), value) = follow::<T>(&route) else { continue };
        if end.parts == 0 {
            let (length, names) = variant;
            samples.extend(value.map(|value| Sample {
                variant: route[..length].to_vec(),
                names,
                value,
            }));
        } else if types.iter().filter(|outer| Some(**outer) == end.name).count() < levels {
            types.extend(end.name);
            let variant = end.variants.map_or(variant, |names| (route.len() + 1, names));
            let deeper = |part| ([route.as_slice(), &[part]].concat(), variant, types.clone());
            pending.extend((0..end.parts).rev().map(deeper));
        }
    }
    Vec::new()
}

/// The type at the end of a route, and a value that has this route.
fn follow<T: DeserializeOwned>(route: &[usize]) -> (Option<RouteEnd>, Option<T>) {
    let end = Cell::new(None);
    // Some types reject zero.
    let value = [false, true].into_iter().find_map(|fills_all| {
        let sampler = Sampler { route: Some(route), end: &end, fills_all, depth: 0 };
        panics::catch(|| Ok(T::deserialize(sampler).ok())).ok()?
    });
    (end.get(), value)
}

#[derive(Clone, Copy, Default)]
struct RouteEnd {
    /// Aliases count too. A route to a part that does not exist has no end.
    parts: usize,
    /// Only for an enum.
    variants: Option<Names>,
    /// Only for a struct or an enum.
    name: Option<Name>,
}

#[derive(Clone, Copy)]
struct Sampler<'a> {
    /// The rest of the route; `None` beside it.
    route: Option<&'a [usize]>,
    end: &'a Cell<Option<RouteEnd>>,
    fills_all: bool,
    depth: usize,
}

/// The elements, fields or entries of a value.
struct SampledParts<'a> {
    of: Sampler<'a>,
    next: usize,
    length: usize,
}

impl<'a> Sampler<'a> {
    fn reach(self, here: RouteEnd) -> Result<(), SampleError> {
        if self.route == Some(&[]) {
            self.end.set(Some(here));
        }
        if self.depth > DEPTH_MAX { Err(refusal("it is too deep")) } else { Ok(()) }
    }

    /// Whether a value without parts is not empty.
    fn fills_leaf(self) -> Result<bool, SampleError> {
        self.reach(RouteEnd::default())?;
        Ok(self.fills_all || self.route.is_some())
    }

    /// The part that the route continues in.
    fn target(self) -> Option<usize> {
        self.route?.first().copied()
    }

    fn part(self, position: usize) -> Self {
        let route = self.route.and_then(|route| route.strip_prefix(&[position]));
        Sampler { route, depth: self.depth + 1, ..self }
    }

    fn fields(self, length: usize, name: Option<Name>) -> Result<SampledParts<'a>, SampleError> {
        self.reach(RouteEnd { parts: length, variants: None, name })?;
        Ok(SampledParts { of: self, next: 0, length })
    }

    /// A collection has one entry with this many parts on the route, and none beside it.
    fn entry(self, parts: usize) -> Result<SampledParts<'a>, SampleError> {
        let entry = self.fields(parts, None)?;
        Ok(SampledParts { length: self.target().map_or(0, |_| parts), ..entry })
    }
}

fn refusal(why: impl Display) -> SampleError {
    de::Error::custom(why)
}

/// Methods for values without parts.
macro_rules! leaves {
    ($($visit:ident($filled:expr, $empty:expr): $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleError> {
            visitor.$visit(if self.fills_leaf()? { $filled } else { $empty })
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Sampler<'_> {
    type Error = SampleError;

    leaves! {
        visit_u8(1, 0): deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
            deserialize_u128 deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
            deserialize_i128 deserialize_f32 deserialize_f64;
        visit_bool(true, false): deserialize_bool;
        visit_str("1", ""): deserialize_char deserialize_str deserialize_string deserialize_any
            deserialize_identifier deserialize_ignored_any;
        visit_bytes(&[1; 16], &[]): deserialize_bytes deserialize_byte_buf;
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleError> {
        self.unit_variant()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleError> {
        match self.entry(1)?.length {
            0 => visitor.visit_none(),
            _ => visitor.visit_some(self.part(0)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleError> {
        visitor.visit_seq(self.entry(1)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleError> {
        visitor.visit_map(self.entry(2)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        visitor.visit_seq(self.fields(length, None)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: Name,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        visitor.visit_seq(self.fields(length, Some(type_name::<V::Value>()))?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: Name,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        self.deserialize_tuple_struct(name, fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        let name = Some(type_name::<V::Value>());
        self.reach(RouteEnd { parts: variants.len(), variants: Some(variants), name })?;
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for SampledParts<'_> {
    type Error = SampleError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleError> {
        let position = self.next;
        self.next += 1;
        (position < self.length).then(|| seed.deserialize(self.of.part(position))).transpose()
    }
}

impl<'de> MapAccess<'de> for SampledParts<'_> {
    type Error = SampleError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleError> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, SampleError> {
        self.next_element_seed(seed)?.ok_or_else(|| refusal("the map has ended"))
    }
}

impl<'de> EnumAccess<'de> for Sampler<'_> {
    type Error = SampleError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self), SampleError> {
        let position = self.target().unwrap_or(0);
        Ok((seed.deserialize(position.into_deserializer())?, self.part(position)))
    }
}

impl<'de> VariantAccess<'de> for Sampler<'_> {
    type Error = SampleError;

    fn unit_variant(self) -> Result<(), SampleError> {
        self.reach(RouteEnd::default())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<S::Value, SampleError> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, SampleError> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}
