//! Walks through a value before it is encoded, as a serializer without output.
//!
//! It finds what the encoding would lose. For example, postcard's decoder takes the next bytes for
//! a field that `skip_serializing_if` has omitted. Only the original value shows that.

use std::any::type_name;

use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{Encoding, EncodingError};

/// Hashes of a value. Neither depends on the order of a map or of a `HashSet`, or on any name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContentHash {
    pub(crate) exact: u64,
    /// It does not depend on the order of other sequences either.
    pub(crate) unordered: u64,
}

/// MessagePack has one nil for `None`, `Some(None)` and `Some(())`. This entry tells them apart.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct WrappedNil {
    /// The number of nils before this one.
    pub(super) index: u64,
    /// The number of `Some` around it.
    pub(super) somes: usize,
}

/// The result of a walk.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) hash: ContentHash,
    /// It comes with the hash: the numbers and strings in the self-describing encoding that are not
    /// zero or empty, without the keys of maps. The decoder counts the same.
    pub(crate) content: u64,
    /// The length of all strings and byte strings.
    pub(super) string_bytes: usize,
    pub(super) wrapped_nils: Vec<WrappedNil>,
}

impl Survey {
    /// Checks that the encoding supports the value.
    pub(crate) fn check<T: Serialize + ?Sized>(
        value: &T,
        encoding: Encoding,
        depth_max: usize,
    ) -> Result<Self, EncodingError> {
        Walk::<false>::new::<T>(encoding, depth_max).through(value)
    }

    /// False if the value is certainly too large or too deep, or has no encoding. The walk ends
    /// after `bytes_max` parts, so it is quick for a value of any size.
    pub(crate) fn may_fit<T: Serialize>(value: &T, depth_max: usize, bytes_max: usize) -> bool {
        let walk = Walk::<false>::new::<T>(Encoding::SelfDescribing, depth_max);
        let survey = Walk { parts_left: bytes_max, ..walk }.through(value);
        survey.is_ok_and(|survey| survey.string_bytes <= bytes_max)
    }

    /// Like [`Survey::check`], and also computes the hash.
    pub(crate) fn with_hash<T: Serialize + ?Sized>(
        value: &T,
        encoding: Encoding,
        depth_max: usize,
    ) -> Result<Self, EncodingError> {
        Walk::<true>::new::<T>(encoding, depth_max).through(value)
    }
}

impl ContentHash {
    /// The hashes of a value.
    ///
    /// # Errors
    /// If the value cannot be serialized.
    pub fn of_value<T: Serialize + ?Sized>(value: &T) -> Result<Self, EncodingError> {
        Ok(Survey::with_hash(value, Encoding::SelfDescribing, usize::MAX)?.hash)
    }

    /// Like [`ContentHash::of_value`], but a field counts by its name, and not at all while it is
    /// empty. So a type can gain a field, and its values keep their hashes.
    ///
    /// # Errors
    /// If the value cannot be serialized.
    #[doc(hidden)]
    pub fn of_named_fields<T: Serialize>(value: &T) -> Result<Self, EncodingError> {
        let walk = Walk::<true>::new::<T>(Encoding::SelfDescribing, usize::MAX);
        Ok(Walk { names_fields: true, ..walk }.through(value)?.hash)
    }

    /// Like [`ContentHash::of_named_fields`], without the position of the outermost variant. That
    /// of a command moves when its actor gains a method.
    pub(crate) fn of_arguments<T: Serialize>(command: &T) -> Result<Self, EncodingError> {
        let walk = Walk::<true>::new::<T>(Encoding::SelfDescribing, usize::MAX);
        Ok(Walk { names_fields: true, skips_variant: true, ..walk }.through(command)?.hash)
    }

    /// Whether the two values are equal, except perhaps for the order within sequences.
    pub fn has_same_elements(self, other: Self) -> bool {
        self.unordered == other.unordered
    }

    /// Uses one number for both hashes.
    #[inline]
    #[doc(hidden)]
    pub fn of(number: u64) -> Self {
        ContentHash { exact: number, unordered: number }
    }

    /// Appends a part.
    #[inline]
    pub(crate) fn then(self, next: Self) -> Self {
        ContentHash {
            exact: mix(self.exact, next.exact),
            unordered: mix(self.unordered, next.unordered),
        }
    }

    /// Adds a part, regardless of its position.
    #[inline]
    pub(crate) fn plus(self, other: Self) -> Self {
        ContentHash {
            exact: self.exact.wrapping_add(other.exact),
            unordered: self.unordered.wrapping_add(other.unordered),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        ContentHash {
            exact: self.exact.wrapping_sub(other.exact),
            unordered: self.unordered.wrapping_sub(other.unordered),
        }
    }
}

/// A folded multiplication. Nodes compare the results, so it must not change between releases.
#[inline]
fn mix(hash: u64, next: u64) -> u64 {
    let factor = hash.rotate_left(29) ^ next ^ 0x243f_6a88_85a3_08d3;
    let product = u128::from(factor) * 0x9e37_79b9_7f4a_7c15;
    product as u64 ^ (product >> 64) as u64
}

struct Walk<const HASHES: bool> {
    survey: Survey,
    encoding: Encoding,
    depth: usize,
    depth_max: usize,
    nils: u64,
    /// The number of `Some` directly around the next value.
    somes: usize,
    /// The type of the current value.
    current: Name,
    /// A walk without hashes fails after this many parts.
    parts_left: usize,
    /// See [`ContentHash::of_named_fields`]. Variants, `Some` and elements then count as content.
    names_fields: bool,
    /// Whether the next variant with named fields or without any counts as the first of its enum.
    skips_variant: bool,
}

type Name = &'static str;

/// It is boxed, so that a result fits into a register.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Stop(Box<EncodingError>);

impl ser::Error for Stop {
    fn custom<T: std::fmt::Display>(text: T) -> Self {
        Stop(EncodingError::new(text).into())
    }
}

impl<const HASHES: bool> Walk<HASHES> {
    fn new<T: ?Sized>(encoding: Encoding, depth_max: usize) -> Self {
        Self {
            survey: Survey::default(),
            encoding,
            depth: 0,
            depth_max,
            nils: 0,
            somes: 0,
            current: type_name::<T>(),
            parts_left: usize::MAX,
            names_fields: false,
            skips_variant: false,
        }
    }

    fn through<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Survey, EncodingError> {
        value.serialize(&mut self).map_err(EncodingError::about::<T>)?;
        Ok(self.survey)
    }

    /// Adds what precedes the parts of a `Some` or a variant.
    fn tag(&mut self, number: u64) {
        self.add(number);
        self.count_structure();
    }

    fn position(&mut self, variant: u32) -> u64 {
        if HASHES && std::mem::take(&mut self.skips_variant) { 0 } else { variant.into() }
    }

    fn count_structure(&mut self) {
        if HASHES {
            self.survey.content += u64::from(self.names_fields);
        }
    }

    /// Begins a field that counts by its name. Returns the hash and the content before it.
    fn begin_named_field(&mut self) -> (ContentHash, u64) {
        (std::mem::take(&mut self.survey.hash), self.survey.content)
    }

    fn end_named_field(&mut self, name: Name, (before, content): (ContentHash, u64)) {
        let field = std::mem::replace(&mut self.survey.hash, before);
        if self.survey.content > content {
            let name = ContentHash::of(XxHash3_64::oneshot(name.as_bytes()));
            self.survey.hash = before.plus(name.then(field));
        }
    }

    fn add(&mut self, number: u64) {
        self.somes = 0;
        if HASHES {
            self.survey.hash = self.survey.hash.then(ContentHash::of(number));
        }
    }

    fn leaf(&mut self, number: u64, has_content: bool) -> Result<(), Stop> {
        self.add(number);
        if HASHES {
            self.survey.content += u64::from(has_content);
        }
        Ok(())
    }

    fn descend<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Stop> {
        if self.depth == self.depth_max {
            return Err(Stop(EncodingError::too_deep(self.depth_max).into()));
        }
        if !HASHES {
            let too_large = || Stop(EncodingError::new("it has too many parts").into());
            self.parts_left = self.parts_left.checked_sub(1).ok_or_else(too_large)?;
        }
        self.current = type_name::<T>();
        self.depth += 1;
        part.serialize(&mut *self)?;
        self.depth -= 1;
        Ok(())
    }

    /// Begins a sequence or a map. `form` names what has no known length.
    fn collection(
        &mut self,
        length: Option<usize>,
        is_ordered: bool,
        form: Name,
    ) -> Result<Collection<'_, HASHES>, Stop> {
        if length.is_none() && self.encoding.is_compact() {
            let form = format!("{form} in `{}`", self.current.trim_start_matches('&'));
            return Err(Stop(EncodingError::needs_names(form).into()));
        }
        self.somes = 0;
        let before = std::mem::take(&mut self.survey.hash);
        let has_fields = self.names_fields && length.is_none();
        let elements = ContentHash::default();
        Ok(Collection { walk: self, is_ordered, has_fields, before, elements })
    }
}

/// Methods for numbers.
macro_rules! numbers {
    ($($method:ident($number:ty))*) => {$(
        fn $method(self, number: $number) -> Result<(), Stop> {
            self.serialize_u64(number as u64)
        }
    )*};
}

impl<'a, const HASHES: bool> Serializer for &'a mut Walk<HASHES> {
    type Ok = ();
    type Error = Stop;
    type SerializeSeq = Collection<'a, HASHES>;
    type SerializeMap = Collection<'a, HASHES>;
    type SerializeTuple = Fields<'a, HASHES>;
    type SerializeTupleStruct = Fields<'a, HASHES>;
    type SerializeTupleVariant = Fields<'a, HASHES>;
    type SerializeStruct = Fields<'a, HASHES>;
    type SerializeStructVariant = Fields<'a, HASHES>;

    numbers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32)
        serialize_bool(bool)
    }

    fn serialize_char(self, character: char) -> Result<(), Stop> {
        self.leaf(character.into(), true)
    }

    fn serialize_u64(self, number: u64) -> Result<(), Stop> {
        self.leaf(number, number != 0)
    }

    fn serialize_u128(self, number: u128) -> Result<(), Stop> {
        self.serialize_bytes(&number.to_le_bytes())
    }

    fn serialize_i128(self, number: i128) -> Result<(), Stop> {
        self.serialize_bytes(&number.to_le_bytes())
    }

    fn serialize_f32(self, number: f32) -> Result<(), Stop> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Stop> {
        // The bits of a NaN depend on the processor.
        self.leaf(if number.is_nan() { u64::MAX } else { number.to_bits() }, number != 0.0)
    }

    fn serialize_str(self, text: &str) -> Result<(), Stop> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Stop> {
        self.survey.string_bytes += bytes.len();
        self.leaf(if HASHES { XxHash3_64::oneshot(bytes) } else { 0 }, !bytes.is_empty())
    }

    fn serialize_none(self) -> Result<(), Stop> {
        self.serialize_unit()
    }

    fn serialize_unit(self) -> Result<(), Stop> {
        if self.somes > 0 && !self.encoding.is_compact() {
            self.survey.wrapped_nils.push(WrappedNil { index: self.nils, somes: self.somes });
        }
        self.nils += 1;
        self.leaf(u64::MAX, false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, part: &T) -> Result<(), Stop> {
        let somes = self.somes + 1;
        self.tag(1);
        self.somes = somes;
        self.descend(part)
    }

    /// MessagePack has an empty array for it, not a nil.
    fn serialize_unit_struct(self, _: Name) -> Result<(), Stop> {
        self.serialize_u64(0)
    }

    fn serialize_unit_variant(self, _: Name, index: u32, _: Name) -> Result<(), Stop> {
        let position = self.position(index);
        self.leaf(position, true)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: Name,
        part: &T,
    ) -> Result<(), Stop> {
        part.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        index: u32,
        _: Name,
        part: &T,
    ) -> Result<(), Stop> {
        self.tag(index.into());
        self.descend(part)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Collection<'a, HASHES>, Stop> {
        self.collection(length, true, "a sequence of unknown length")
    }

    /// serde has no sets, so only the name of the type shows that its order has no meaning.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result<(), Stop> {
        let is_set = HASHES
            && type_name::<I>().split('<').next().is_some_and(|name| name.ends_with("HashSet"));
        let mut elements = elements.into_iter();
        let (least, most) = elements.size_hint();
        let mut collection = self.serialize_seq(most.filter(|most| *most == least))?;
        collection.is_ordered = !is_set;
        elements.try_for_each(|element| collection.end_element(&element))?;
        collection.finish()
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Collection<'a, HASHES>, Stop> {
        self.collection(length, false, "`flatten`")
    }

    fn serialize_tuple(self, length: usize) -> Result<Fields<'a, HASHES>, Stop> {
        self.serialize_struct("", length)
    }

    fn serialize_tuple_struct(self, name: Name, length: usize) -> Result<Fields<'a, HASHES>, Stop> {
        self.serialize_struct(name, length)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        index: u32,
        variant: Name,
        length: usize,
    ) -> Result<Fields<'a, HASHES>, Stop> {
        self.serialize_struct_variant(name, index, variant, length)
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Fields<'a, HASHES>, Stop> {
        self.somes = 0;
        Ok(Fields { walk: self, name })
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        index: u32,
        _: Name,
        length: usize,
    ) -> Result<Fields<'a, HASHES>, Stop> {
        let position = self.position(index);
        self.tag(position);
        self.serialize_struct(name, length)
    }

    fn is_human_readable(&self) -> bool {
        !self.encoding.is_compact()
    }
}

/// A sequence or a map. Each element or entry has a hash of its own.
struct Collection<'a, const HASHES: bool> {
    walk: &'a mut Walk<HASHES>,
    is_ordered: bool,
    /// For a map: whether its entries are named fields, as those of a struct with `flatten` are.
    has_fields: bool,
    before: ContentHash,
    elements: ContentHash,
}

impl<const HASHES: bool> Collection<'_, HASHES> {
    fn end_element<T: Serialize + ?Sized>(&mut self, last_part: &T) -> Result<(), Stop> {
        self.walk.descend(last_part)?;
        self.add_element();
        Ok(())
    }

    #[inline]
    fn add_element(&mut self) {
        self.walk.count_structure();
        if HASHES {
            // After one multiplication, the sums of small numbers could still be equal.
            let element = std::mem::take(&mut self.walk.survey.hash).then(ContentHash::of(0));
            let sum = self.elements.plus(element);
            let exact = if self.is_ordered { self.elements.then(element).exact } else { sum.exact };
            self.elements = ContentHash { exact, ..sum };
        }
    }

    fn finish(self) -> Result<(), Stop> {
        self.walk.survey.hash = self.before.then(self.elements);
        Ok(())
    }
}

impl<const HASHES: bool> ser::SerializeSeq for Collection<'_, HASHES> {
    type Ok = ();
    type Error = Stop;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Stop> {
        self.end_element(element)
    }

    fn end(self) -> Result<(), Stop> {
        self.finish()
    }
}

impl<const HASHES: bool> ser::SerializeMap for Collection<'_, HASHES> {
    type Ok = ();
    type Error = Stop;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Stop> {
        let content = self.walk.survey.content;
        self.walk.descend(key)?;
        self.walk.survey.content = content;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Stop> {
        let content = self.walk.survey.content;
        self.walk.descend(value)?;
        if HASHES && self.has_fields && self.walk.survey.content == content {
            self.walk.survey.hash = ContentHash::default();
        } else {
            self.add_element();
        }
        Ok(())
    }

    fn end(self) -> Result<(), Stop> {
        self.finish()
    }
}

/// A tuple, a struct or a variant.
struct Fields<'a, const HASHES: bool> {
    walk: &'a mut Walk<HASHES>,
    name: Name,
}

impl<const HASHES: bool> Fields<'_, HASHES> {
    fn add<T: Serialize + ?Sized>(&mut self, name: Option<Name>, field: &T) -> Result<(), Stop> {
        let name = name.filter(|_| HASHES && self.walk.names_fields);
        let begun = name.map(|name| (name, self.walk.begin_named_field()));
        self.walk.descend(field)?;
        if let Some((name, before)) = begun {
            self.walk.end_named_field(name, before);
        }
        Ok(())
    }

    fn finish(self) -> Result<(), Stop> {
        // Without this, two structs in a tuple could exchange their named fields.
        if HASHES && self.walk.names_fields {
            self.walk.add(0);
        }
        Ok(())
    }

    fn skip(&mut self, field: Name) -> Result<(), Stop> {
        if self.walk.encoding.is_compact() {
            let form = format!("`skip_serializing_if` on the field `{field}` of `{}`", self.name);
            return Err(Stop(EncodingError::needs_names(form).into()));
        }
        if self.walk.names_fields { Ok(()) } else { self.walk.leaf(u64::MAX, false) }
    }
}

/// Implements a trait that receives the fields of a value.
macro_rules! fields {
    ($fields:ident, $method:ident $(, $name:ident)?) => {
        impl<const HASHES: bool> ser::$fields for Fields<'_, HASHES> {
            type Ok = ();
            type Error = Stop;

            fn $method<T>(&mut self, $($name: Name,)? field: &T) -> Result<(), Stop>
            where
                T: Serialize + ?Sized,
            {
                self.add(None$(.or(Some($name)))?, field)
            }

            $(fn skip_field(&mut self, $name: Name) -> Result<(), Stop> {
                self.skip($name)
            })?

            fn end(self) -> Result<(), Stop> {
                self.finish()
            }
        }
    };
}

fields!(SerializeTuple, serialize_element);
fields!(SerializeTupleStruct, serialize_field);
fields!(SerializeTupleVariant, serialize_field);
fields!(SerializeStruct, serialize_field, name);
fields!(SerializeStructVariant, serialize_field, name);
