//! The variants of a command type in one program. A later program reads them to find out which of
//! its commands the earlier one could not decode.

use std::fmt;

use serde::de::value::{MapDeserializer, StrDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IgnoredAny, IntoDeserializer, MapAccess,
    Visitor,
};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};
use thiserror::Error;

use super::layout::TypeLayout;
use super::{Encoding, self_describing};

type Names = &'static [&'static str];

/// The variants at the top level of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandVariants {
    /// With their aliases.
    names: Vec<String>,
    /// The number of positions in the compact encoding.
    count: usize,
    /// The field with the name, as with `#[serde(tag = "type")]`.
    tag: Option<String>,
}

impl CommandVariants {
    /// `None` if the type with this layout is no plain enum.
    pub(crate) fn of_layout(layout: &TypeLayout) -> Option<Self> {
        layout.variants().map(|(names, count)| CommandVariants { names, count, tag: None })
    }

    /// `None` if the first field that `T` requires does not select a variant.
    pub(crate) fn of_tagged<T: DeserializeOwned>() -> Option<Self> {
        let Err(TagFound::Field(tag)) = T::deserialize(TagProbe::Map(None)) else { return None };
        let Err(TagFound::Variants(names)) = T::deserialize(TagProbe::Map(Some(tag))) else {
            return None;
        };
        let names = names.iter().map(ToString::to_string).collect();
        Some(CommandVariants { names, count: usize::MAX, tag: Some(tag.to_owned()) })
    }

    /// Whether a command certainly has none of these variants. Its nesting must be checked.
    pub fn lacks(&self, command: &[u8]) -> bool {
        if Encoding::of(command).is_compact() {
            let position = postcard::take_from_bytes::<u32>(command);
            return position.is_ok_and(|(position, _)| position as usize >= self.count);
        }
        let Some(body) = self_describing::body_of(command) else { return false };
        let mut decoder = rmp_serde::Deserializer::from_read_ref(body);
        let name = VariantName { tag: self.tag.as_deref() }.deserialize(&mut decoder);
        name.ok().flatten().is_some_and(|name| !self.names.contains(&name))
    }
}

/// Reads the name of a variant as a client has sent it, which may be an alias.
struct VariantName<'a> {
    tag: Option<&'a str>,
}

impl<'de> DeserializeSeed<'de> for VariantName<'_> {
    type Value = Option<String>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<String>, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for VariantName<'_> {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a variant")
    }

    fn visit_str<E>(self, name: &str) -> Result<Option<String>, E> {
        Ok(Some(name.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<String>, A::Error> {
        let mut name = None;
        while let Some(key) = map.next_key::<String>()? {
            if self.tag == Some(&key) {
                name = map.next_value_seed(VariantName { tag: None })?;
            } else {
                map.next_value::<IgnoredAny>()?;
                name = if self.tag.is_none() { Some(key) } else { name };
            }
        }
        Ok(name)
    }
}

/// Lets a type name its tag and its variants in its errors. No value reaches a parser of the type.
#[derive(Clone, Copy)]
enum TagProbe {
    /// A map that has at most this key.
    Map(Option<&'static str>),
    /// The value of that key.
    Tag,
}

#[derive(Debug, Error)]
#[error("the probe has ended")]
enum TagFound {
    Field(&'static str),
    Variants(Names),
    Nothing,
}

impl de::Error for TagFound {
    fn custom<T: fmt::Display>(_: T) -> Self {
        TagFound::Nothing
    }

    fn missing_field(field: &'static str) -> Self {
        TagFound::Field(field)
    }

    fn unknown_variant(_: &str, expected: Names) -> Self {
        TagFound::Variants(expected)
    }
}

impl IntoDeserializer<'_, TagFound> for TagProbe {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for TagProbe {
    type Error = TagFound;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TagFound> {
        let TagProbe::Map(key) = self else { return Err(TagFound::Nothing) };
        visitor.visit_map(MapDeserializer::new(key.map(|key| (key, TagProbe::Tag)).into_iter()))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TagFound> {
        StrDeserializer::new("\0").deserialize_identifier(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        _: V,
    ) -> Result<V::Value, TagFound> {
        Err(TagFound::Variants(variants))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, TagFound> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct seq tuple tuple_struct map struct ignored_any
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::encoding::marks;

    #[derive(Serialize, Deserialize)]
    enum Plain {
        #[serde(alias = "Plus")]
        Add(u64),
        Clear,
    }

    #[derive(Deserialize)]
    #[serde(tag = "type")]
    enum Internal {
        Add {},
    }

    #[derive(Deserialize)]
    #[serde(tag = "type", content = "value")]
    enum Adjacent {
        Add,
    }

    fn plain() -> CommandVariants {
        CommandVariants::of_layout(&TypeLayout::of::<Plain>()).unwrap()
    }

    fn lacks(variants: &CommandVariants, command: &serde_json::Value) -> bool {
        variants.lacks(&Encoding::SelfDescribing.encode(command).unwrap())
    }

    #[test]
    fn an_alias_is_a_name_and_no_position() {
        for known in [json!({ "Add": 1 }), json!({ "Plus": 1 }), json!("Clear")] {
            assert!(!lacks(&plain(), &known), "{known}");
        }
        for new in [json!({ "Double": { "Add": 1 } }), json!("Double")] {
            assert!(lacks(&plain(), &new), "{new}");
        }
        assert_eq!([0, 1, 2].map(|position| plain().lacks(&[position, 7])), [false, false, true]);
    }

    #[test]
    fn a_tag_names_the_variant() {
        for tagged in
            [CommandVariants::of_tagged::<Internal>(), CommandVariants::of_tagged::<Adjacent>()]
        {
            let tagged = tagged.unwrap();
            assert!(!lacks(&tagged, &json!({ "amount": "Double", "type": "Add" })));
            assert!(lacks(&tagged, &json!({ "type": "Double", "value": "Add" })));
        }
        assert_eq!(CommandVariants::of_tagged::<(String, u64)>(), None);
        assert_eq!(CommandVariants::of_tagged::<serde_json::Value>(), None);
    }

    proptest! {
        #[test]
        fn a_command_that_the_type_decodes_is_never_lacking(
            body in proptest::collection::vec(any::<u8>(), 0..12),
            is_compact: bool,
        ) {
            let prefix: &[u8] = if is_compact { &[] } else { &marks::SELF_DESCRIBING };
            let bytes = [prefix, &body].concat();
            prop_assert!(!(plain().lacks(&bytes) && Encoding::decode::<Plain>(&bytes).is_ok()));
        }
    }
}
