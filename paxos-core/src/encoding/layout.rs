//! The positions of the fields and variants within a type.
//!
//! The compact encoding stores positions and no names. After two variants have changed places, old
//! bytes still decode, and mean something else. Only a comparison of layouts shows that.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::probe::{Probed, ShapeKind, probe};

/// The maximum number of fields and variants in a layout. Further ones are not compared.
const PARTS_MAX: usize = 4096;

/// A type and all types within it. The first shape is that of the type itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TypeLayout(Vec<Shape>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Shape {
    kind: ShapeKind,
    name: String,
    /// The names of the parts. With `#[serde(alias)]`, there are more names than parts.
    names: Vec<String>,
    /// The index of the shape of each part.
    parts: Vec<usize>,
}

/// Whether a struct may gain or lose fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldCounts {
    /// For commands: most variants occur in no log, and the others then fail to decode.
    MayChange,
    Fixed,
}

impl TypeLayout {
    pub(crate) fn of<T: DeserializeOwned>() -> Self {
        let mut tracer =
            Tracer { probe: probe::<T>, shapes: Vec::new(), known: BTreeMap::new(), parts: 0 };
        tracer.trace(&[]);
        TypeLayout(tracer.shapes)
    }

    /// The names of the variants with their aliases, and the number of variants. `None` if the type
    /// is no enum.
    pub(super) fn variants(&self) -> Option<(Vec<String>, usize)> {
        let root = self.0.first().filter(|root| root.kind == ShapeKind::Enum)?;
        Some((root.names.clone(), root.parts.len()))
    }

    /// The first change by which `new` would misread bytes of this layout. Renames and further
    /// variants at the end are safe. `place` names the type if it has no name.
    pub(crate) fn conflict(&self, new: &Self, place: &str, counts: FieldCounts) -> Option<String> {
        self.find_change(new, place, |old, new| old.change(new, counts))
    }

    /// Whether the types differ at most by further variants at the end of an enum. Equal values
    /// then have equal hashes.
    pub(crate) fn has_same_fields(&self, new: &Self) -> bool {
        let differs = |old: &Shape, new: &Shape| (!old.has_same_parts(new)).then(String::new);
        self.find_change(new, "", differs).is_none()
    }

    /// Compares each pair of shapes that have the same position in the two types.
    fn find_change(
        &self,
        new: &Self,
        place: &str,
        compare: impl Fn(&Shape, &Shape) -> Option<String>,
    ) -> Option<String> {
        let mut compared = BTreeSet::new();
        let mut pending = vec![(0, 0, place.to_owned())];
        while let Some((old_index, new_index, place)) = pending.pop() {
            let shapes = self.0.get(old_index).zip(new.0.get(new_index));
            let Some((old, new)) = shapes else { continue };
            if !compared.insert((old_index, new_index)) {
                continue;
            }
            let place = if new.name.is_empty() { &place } else { &new.name };
            if let Some(change) = compare(old, new) {
                return Some(format!("in `{place}`, {change}"));
            }
            if old.kind != new.kind {
                continue;
            }
            let parts = old.parts.iter().zip(&new.parts);
            for (position, (old_part, new_part)) in parts.enumerate() {
                let name = if new.has_aliases() { None } else { new.names.get(position) };
                let place = name.map_or(place.clone(), |name| format!("{place}::{name}"));
                pending.push((*old_part, *new_part, place));
            }
        }
        None
    }
}

impl Shape {
    fn has_aliases(&self) -> bool {
        self.names.len() > self.parts.len()
    }

    fn has_same_parts(&self, new: &Shape) -> bool {
        match (self.kind, new.kind) {
            (ShapeKind::Enum, ShapeKind::Enum) => {
                self.names.iter().zip(&new.names).all(|(old, new)| old == new)
            }
            (old_kind, new_kind) => {
                old_kind == new_kind
                    && self.names == new.names
                    && self.parts.len() == new.parts.len()
            }
        }
    }

    fn change(&self, new: &Shape, counts: FieldCounts) -> Option<String> {
        use ShapeKind::{Enum, F32, F64, Fields, I8, Signed, U8, Unsigned};
        let is_number = |kind| matches!(kind, Unsigned | Signed | U8 | I8 | F32 | F64);
        match (self.kind, new.kind) {
            (Unsigned, Signed) => Some("an unsigned number has become signed".to_owned()),
            (Signed, Unsigned) => Some("a signed number has become unsigned".to_owned()),
            (old, new) if old != new && is_number(old) && is_number(new) => {
                Some("a number has changed to or from a byte or a float".to_owned())
            }
            (Enum, Enum) => self.moved(new, "variant"),
            (Fields, Fields) if counts == FieldCounts::Fixed => {
                self.moved(new, "field").or_else(|| self.resized(new))
            }
            (Fields, Fields) => self.moved(new, "field"),
            _ => None,
        }
    }

    fn moved(&self, new: &Shape, part: &str) -> Option<String> {
        // Aliases hide the positions, so only the order of the common names can be compared.
        let has_aliases = self.has_aliases() || new.has_aliases();
        let compared = |shape: &Shape| {
            let is_common = |name: &String| self.names.contains(name) && new.names.contains(name);
            Vec::from_iter(
                shape.names.iter().filter(|name| !has_aliases || is_common(name)).cloned(),
            )
        };
        let new_names = compared(new);
        let moves = (1..).zip(compared(self)).filter_map(|(from, name)| {
            let to = new_names.iter().position(|new| *new == name)? + 1;
            (to != from)
                .then(|| format!("the {part} `{name}` has moved from position {from} to {to}"))
        });
        Some(Vec::from_iter(moves.take(2)).join(", and ")).filter(|moves| !moves.is_empty())
    }

    fn resized(&self, new: &Shape) -> Option<String> {
        let before = self.parts.len();
        let now = new.parts.len();
        let (longer, change) = if before > now { (self, "missing") } else { (new, "new") };
        (before != now).then(|| match longer.names.last() {
            Some(name) => format!("the field `{name}` is {change}"),
            None => format!("{before} fields have become {now}"),
        })
    }
}

struct Tracer {
    probe: fn(&[usize]) -> Probed,
    shapes: Vec<Shape>,
    /// The index of each type that was met before. It ends the recursion of a recursive type.
    known: BTreeMap<&'static str, usize>,
    parts: usize,
}

impl Tracer {
    /// Returns the index of the shape at the end of a path; `None` if there is no such part.
    fn trace(&mut self, path: &[usize]) -> Option<usize> {
        let mut probed = Some((self.probe)(path)).filter(|probed| !probed.is_missing)?;
        if let Some(index) = probed.identity.and_then(|identity| self.known.get(identity)) {
            return Some(*index);
        }
        self.parts += probed.names.len() + probed.unnamed;
        if self.parts > PARTS_MAX {
            probed = Probed::default();
        }
        let Probed { kind, identity, name, names, unnamed, .. } = probed;
        let index = self.shapes.len();
        self.known.extend(identity.map(|identity| (identity, index)));
        let positions = 0..names.len() + unnamed;
        let names = names.iter().map(ToString::to_string).collect();
        self.shapes.push(Shape { kind, name: name.to_owned(), names, parts: Vec::new() });
        self.shapes[index].parts =
            positions.map_while(|position| self.trace(&[path, &[position]].concat())).collect();
        Some(index)
    }
}
