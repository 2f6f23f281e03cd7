//! Stands between a decoder and the type that it decodes. It limits the nesting, notes the fields
//! that the type ignores, and restores each [`WrappedNil`].

use std::any::type_name;
use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::EncodingError;
use super::borrowing::NotedError;
use super::survey::WrappedNil;

/// Values with up to this many levels need no check of the stack.
const SHALLOW: usize = 16;

/// The depth of the fields of the outermost variant: the enum, and its struct.
const ARGUMENT_DEPTH: usize = 2;

/// Without optimisation, one level of a large enum can take many kilobytes of the stack.
#[cold]
fn with_enough_stack<T>(visit: impl FnOnce() -> T) -> T {
    let mut visit = Some(visit);
    let mut visited = None;
    grow_stack_for(&mut || visited = visit.take().map(|visit| visit()));
    visited.expect("the closure has run")
}

/// It is not generic, so that it is compiled once.
fn grow_stack_for(visit: &mut dyn FnMut()) {
    stacker::maybe_grow(512 << 10, 4 << 20, visit);
}

/// The state of one decoding.
#[derive(Default)]
pub(super) struct DecodeGuard<'a, 'de> {
    depth: Cell<usize>,
    depth_max: usize,
    copies: bool,
    was_too_deep: Cell<bool>,
    failed_type: Cell<Option<&'static str>>,
    nils: Cell<u64>,
    wrapped_nils: Cell<&'a [WrappedNil]>,
    /// The last string. Before the value of a field, it is the name.
    text: Cell<&'de str>,
    seen: Cell<Seen<'de>>,
}

/// What the data has contained.
#[derive(Clone, Copy, Default)]
pub(super) struct Seen<'de> {
    /// The number of numbers and strings that are not zero or empty, without the keys of maps.
    pub(super) content: u64,
    /// The number of sequences and maps with entries. A struct is a map.
    pub(super) collections: u64,
    pub(super) ignored: Ignored<'de>,
    pub(super) ignored_with_content: Ignored<'de>,
    /// Also those with entries that are all empty, such as `{"ada": 0}`.
    pub(super) ignored_with_entries: Ignored<'de>,
    /// The name of an ignored field of the outermost variant, whatever its content.
    pub(super) ignored_argument: Option<&'de str>,
    /// A part was read without its type. serde may have ignored fields of it later.
    pub(super) has_buffered: bool,
}

/// Fields that the type has ignored.
#[derive(Clone, Copy, Default)]
pub(super) struct Ignored<'de> {
    pub(super) count: u64,
    pub(super) last: &'de str,
}

impl<'a, 'de> DecodeGuard<'a, 'de> {
    #[inline]
    pub(super) fn new(depth_max: usize, wrapped_nils: &'a [WrappedNil]) -> Self {
        DecodeGuard { depth_max, wrapped_nils: Cell::new(wrapped_nils), ..Self::default() }
    }

    /// The same guard for a decoder that fails if it is asked to lend a string or bytes. Most types
    /// that ask for that also accept a copy.
    pub(super) fn with_copies(self) -> Self {
        DecodeGuard { copies: true, ..self }
    }

    pub(super) fn around<T>(&self, inner: T) -> Guarded<'_, 'a, 'de, T> {
        Guarded { inner, guard: self }
    }

    pub(super) fn seen(&self) -> Seen<'de> {
        self.seen.get()
    }

    pub(super) fn was_too_deep(&self) -> bool {
        self.was_too_deep.get()
    }

    /// The innermost type that could not be decoded.
    pub(super) fn failed_type(&self) -> Option<&'static str> {
        self.failed_type.get()
    }

    #[inline]
    fn count(&self, has_content: bool) {
        self.seen.update(|seen| Seen { content: seen.content + u64::from(has_content), ..seen });
    }

    #[inline]
    fn count_collection(&self, length: Option<usize>) {
        let added = u64::from(length != Some(0));
        self.seen.update(|seen| Seen { collections: seen.collections + added, ..seen });
    }

    fn descend<T, E: Error>(
        &self,
        levels: usize,
        visit: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let depth = self.depth.get();
        if levels > self.depth_max - depth {
            self.was_too_deep.set(true);
            return Err(E::custom(EncodingError::too_deep(self.depth_max)));
        }
        self.depth.set(depth + levels);
        let visited = if depth < SHALLOW { visit() } else { with_enough_stack(visit) };
        self.depth.set(depth);
        visited
    }

    /// Counts a nil. Returns the number of `Some` around it.
    #[inline]
    fn next_nil(&self) -> usize {
        let index = self.nils.replace(self.nils.get() + 1);
        match self.wrapped_nils.get() {
            [first, later @ ..] if first.index == index => {
                self.wrapped_nils.set(later);
                first.somes
            }
            _ => 0,
        }
    }
}

/// A decoder, visitor, seed or access that reports to a guard.
pub(super) struct Guarded<'g, 'a, 'de, T> {
    inner: T,
    guard: &'g DecodeGuard<'a, 'de>,
}

type Name = &'static str;
type Names = &'static [Name];

/// Methods that pass a guarded visitor on.
macro_rules! forward {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {$(
        fn $method<V>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, Self::Error>
        where
            V: Visitor<'de>,
        {
            self.inner.$method($($argument,)* self.guard.around(visitor)).map_err(NotedError)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guarded<'_, '_, 'de, D> {
    type Error = NotedError<D::Error>;

    forward! {
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_bool() deserialize_char()
        deserialize_string() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_identifier() deserialize_newtype_struct(name: Name)
        deserialize_tuple(length: usize) deserialize_tuple_struct(name: Name, length: usize)
        deserialize_struct(name: Name, fields: Names) deserialize_enum(name: Name, variants: Names)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        if self.guard.copies {
            return self.deserialize_string(visitor);
        }
        self.inner.deserialize_str(self.guard.around(visitor)).map_err(NotedError)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        if self.guard.copies {
            return self.deserialize_byte_buf(visitor);
        }
        self.inner.deserialize_bytes(self.guard.around(visitor)).map_err(NotedError)
    }

    /// It is no nil, so the visitor is not guarded.
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: Name,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.inner.deserialize_unit_struct(name, visitor).map_err(NotedError)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        self.guard.seen.update(|seen| Seen { has_buffered: true, ..seen });
        self.inner.deserialize_any(self.guard.around(visitor)).map_err(NotedError)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let last = self.guard.text.get();
        let before = self.guard.seen();
        let value =
            self.inner.deserialize_ignored_any(self.guard.around(visitor)).map_err(NotedError)?;
        let Seen { content, collections, .. } = self.guard.seen();
        let mut seen = Seen { content, collections, ..before };
        seen.ignored = Ignored { count: seen.ignored.count + 1, last };
        if seen.content > before.content {
            seen.ignored_with_content =
                Ignored { count: seen.ignored_with_content.count + 1, last };
        }
        if content > before.content || collections > before.collections {
            seen.ignored_with_entries =
                Ignored { count: seen.ignored_with_entries.count + 1, last };
        }
        if self.guard.depth.get() == ARGUMENT_DEPTH {
            seen.ignored_argument = Some(last);
        }
        self.guard.seen.set(seen);
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Methods for values without parts.
macro_rules! leaves {
    ($($method:ident($leaf:ty))*) => {$(
        fn $method<E: Error>(self, leaf: $leaf) -> Result<V::Value, E> {
            self.guard.count(leaf != <$leaf>::default());
            self.inner.$method(leaf)
        }
    )*};
}

/// Methods for values that add a level of nesting.
macro_rules! levels {
    ($($method:ident($access:ident $(, $length:ident)?))*) => {$(
        fn $method<A: $access<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
            $(self.guard.count_collection(parts.$length());)?
            let visit = || self.inner.$method(self.guard.around(parts));
            self.guard.descend(1, visit).map_err(NotedError::into_inner)
        }
    )*};
}

/// Methods for a nil.
macro_rules! nils {
    ($($method:ident)*) => {$(
        fn $method<E: Error>(self) -> Result<V::Value, E> {
            match self.guard.next_nil() {
                0 => self.inner.$method(),
                somes => {
                    let nil = Nil { somes, error: PhantomData };
                    self.guard.descend(somes, || nil.deserialize_any(self.inner))
                }
            }
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Guarded<'_, '_, 'de, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    leaves! {
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_f32(f32) visit_f64(f64) visit_bool(bool) visit_char(char)
        visit_borrowed_bytes(&'de [u8])
    }

    levels! {
        visit_some(Deserializer) visit_enum(EnumAccess)
        visit_seq(SeqAccess, size_hint) visit_map(MapAccess, size_hint)
    }

    nils! { visit_none visit_unit }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        self.guard.count(!text.is_empty());
        self.inner.visit_str(text).map_err(NotedError::into_inner)
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<V::Value, E> {
        self.guard.count(!bytes.is_empty());
        self.inner.visit_bytes(bytes).map_err(NotedError::into_inner)
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<V::Value, E> {
        self.guard.count(!text.is_empty());
        self.guard.text.set(text);
        self.inner.visit_borrowed_str(text)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, part: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(self.guard.around(part)).map_err(NotedError::into_inner)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Guarded<'_, '_, 'de, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, decoder: D) -> Result<S::Value, D::Error> {
        let value =
            self.inner.deserialize(self.guard.around(decoder)).map_err(NotedError::into_inner);
        if value.is_err() {
            self.guard.failed_type.update(|inner| inner.or(Some(type_name::<S::Value>())));
        }
        value
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guarded<'_, '_, 'de, A> {
    type Error = NotedError<A::Error>;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        self.inner.next_element_seed(self.guard.around(seed)).map_err(NotedError)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Guarded<'_, '_, 'de, A> {
    type Error = NotedError<A::Error>;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        let content = self.guard.seen.get().content;
        let key = self.inner.next_key_seed(self.guard.around(seed)).map_err(NotedError);
        self.guard.seen.update(|seen| Seen { content, ..seen });
        key
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, Self::Error> {
        self.inner.next_value_seed(self.guard.around(seed)).map_err(NotedError)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'g, 'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Guarded<'g, 'a, 'de, A> {
    type Error = NotedError<A::Error>;
    type Variant = Guarded<'g, 'a, 'de, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), Self::Error> {
        // The errors of the seed must be noted, but the name is no content.
        let uncounted = DecodeGuard::new(self.guard.depth_max, &[]);
        let (name, variant) =
            self.inner.variant_seed(uncounted.around(seed)).map_err(NotedError)?;
        Ok((name, self.guard.around(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guarded<'_, '_, 'de, A> {
    type Error = NotedError<A::Error>;

    fn unit_variant(self) -> Result<(), Self::Error> {
        self.inner.unit_variant().map_err(NotedError)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<S::Value, Self::Error> {
        self.inner.newtype_variant_seed(self.guard.around(seed)).map_err(NotedError)
    }

    forward! { tuple_variant(length: usize) struct_variant(fields: Names) }
}

/// Decodes a nil within a number of `Some`.
struct Nil<E> {
    somes: usize,
    error: PhantomData<E>,
}

impl<'de, E: Error> Deserializer<'de> for Nil<E> {
    type Error = E;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        match self.somes {
            0 => visitor.visit_unit(),
            somes => visitor.visit_some(Nil { somes: somes - 1, ..self }),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, E> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
