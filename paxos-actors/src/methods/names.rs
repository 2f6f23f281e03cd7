//! The names that make up the protocol of an actor, and what a later program lacks of them.
//!
//! The names come from the JSON schemas. Unlike the layout of a type, they also show the fields
//! within `flatten` and within tagged enums, and they have no aliases.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::{ActorTable, MethodKind};
use paxos_core::macro_support::schemars::SchemaGenerator;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The outboxes and methods of one program, with the names within their arguments, results and
/// errors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MethodNames {
    commands: BTreeMap<String, MethodParts>,
    queries: BTreeMap<String, MethodParts>,
    #[serde(default)]
    outboxes: BTreeSet<String>,
    /// For each type, its fields and variants, with the positions of their types in this list. The
    /// name of a type is not part of the protocol, and neither is a list or an `Option` around it.
    types: Vec<BTreeMap<String, usize>>,
}

/// Positions in [`MethodNames::types`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MethodParts {
    arguments: BTreeMap<String, usize>,
    result: usize,
    error: Option<usize>,
}

/// Turns schemas into [`MethodNames::types`].
struct NameCollector<'a> {
    definitions: &'a serde_json::Map<String, Value>,
    types: Vec<BTreeMap<String, usize>>,
    /// The position for each group of schemas that has one. It ends the walk of a recursive type.
    known: BTreeMap<Vec<*const Value>, usize>,
}

impl MethodNames {
    /// The names of this program.
    pub fn of(actor: &ActorTable) -> Self {
        let mut generator = SchemaGenerator::default();
        let mut schemas = Vec::new();
        for method in actor.methods {
            let arguments = method.arguments.iter();
            let arguments: Vec<_> = arguments
                .map(|argument| (argument.name, (argument.schema)(&mut generator)))
                .collect();
            let error = method.error.map(|error| error(&mut generator));
            schemas.push((method, arguments, (method.result)(&mut generator), error));
        }
        let definitions = generator.definitions();
        let mut collector =
            NameCollector { definitions, types: Vec::new(), known: BTreeMap::new() };
        let mut commands = BTreeMap::new();
        let mut queries = BTreeMap::new();
        for (method, arguments, result, error) in &schemas {
            let arguments = arguments
                .iter()
                .map(|(name, schema)| ((*name).to_owned(), collector.add(&[schema.as_value()])));
            let parts = MethodParts {
                arguments: arguments.collect(),
                result: collector.add(&[result.as_value()]),
                error: error.as_ref().map(|error| collector.add(&[error.as_value()])),
            };
            let list =
                if method.kind == MethodKind::Command { &mut commands } else { &mut queries };
            list.insert(method.name.to_owned(), parts);
        }
        let outboxes = actor.outboxes.iter().map(|name| (*name).to_owned()).collect();
        MethodNames { commands, queries, outboxes, types: collector.types }
    }

    /// The first of these names that a later program lacks, with the remedy. That program may lack
    /// the queries in `removed`.
    pub fn lost_in(&self, later: &Self, removed: &[&str]) -> Option<String> {
        for (name, parts) in &self.commands {
            let Some(later_parts) = later.commands.get(name) else {
                return Some(format!(
                    "the command `{name}` is gone: if it was renamed, write `name = \"{name}\"` in \
                     its `#[command]`. A command cannot be removed, because old logs contain it"
                ));
            };
            if let Some(lost) = self.lost_part(parts, later, later_parts) {
                return Some(format!("in the command `{name}`, {lost}"));
            }
        }
        for (name, parts) in &self.queries {
            match later.queries.get(name) {
                None if removed.contains(&name.as_str()) => {}
                None => {
                    return Some(format!(
                        "the query `{name}` is gone: if it was renamed, write `name = \"{name}\"` \
                         in its `#[query]`. If no client uses it, write `removed({name})` in \
                         `#[actor]`"
                    ));
                }
                Some(later_parts) => {
                    if let Some(lost) = self.lost_part(parts, later, later_parts) {
                        return Some(format!("in the query `{name}`, {lost}"));
                    }
                }
            }
        }
        self.outboxes.difference(&later.outboxes).next().map(|name| {
            format!(
                "the outbox `{name}` is gone: keep its `#[outbox]` with that name, and its \
                 handler, because effects may still wait in it"
            )
        })
    }

    /// Whether both have the same names.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.lost_in(other, &[]).is_none() && other.lost_in(self, &[]).is_none()
    }

    fn lost_part(&self, own: &MethodParts, later: &Self, parts: &MethodParts) -> Option<String> {
        let mut pending = vec![("its result".to_owned(), own.result, parts.result)];
        match (own.error, parts.error) {
            (Some(error), Some(later)) => pending.push(("its error".to_owned(), error, later)),
            (None, None) => {}
            // `Ok` is a name too, so the callers and the stored replies of one form fit no other.
            _ => {
                let text = "the result has changed to or from a `Result`: undo that, and add a \
                            method with the new result";
                return Some(text.to_owned());
            }
        }
        for (name, of_type) in &own.arguments {
            let Some(later_type) = parts.arguments.get(name) else {
                return Some(format!(
                    "the argument `{name}` is gone: if it was renamed, write `#[name(\"{name}\")]` \
                     before it. Otherwise keep it, because callers send it"
                ));
            };
            pending.push((format!("the argument `{name}`"), *of_type, *later_type));
        }
        let mut compared = BTreeSet::new();
        while let Some((place, own_type, later_type)) = pending.pop() {
            if !compared.insert((own_type, later_type)) {
                continue;
            }
            for (name, own_part) in self.types.get(own_type).into_iter().flatten() {
                let Some(later_part) = later.types.get(later_type)?.get(name) else {
                    return Some(format!(
                        "`{name}` is gone from {place}: if it was renamed, write \
                         `#[serde(rename = \"{name}\")]` on it. Otherwise keep it, because older \
                         programs use it"
                    ));
                };
                pending.push((place.clone(), *own_part, *later_part));
            }
        }
        None
    }
}

impl<'a> NameCollector<'a> {
    /// Adds the type with all names of these schemas. Several variants of a tagged enum can have
    /// a field with the same name, so one name can lead to several schemas.
    fn add(&mut self, schemas: &[&'a Value]) -> usize {
        let identity: Vec<_> = schemas.iter().map(|schema| std::ptr::from_ref(*schema)).collect();
        if let Some(position) = self.known.get(&identity) {
            return *position;
        }
        let position = self.types.len();
        self.types.push(BTreeMap::new());
        self.known.insert(identity, position);
        for (name, parts) in self.names_in(schemas) {
            let part = self.add(&parts);
            self.types[position].insert(name.to_owned(), part);
        }
        position
    }

    /// The outermost names within these schemas, and the schemas of their contents.
    fn names_in(&self, schemas: &[&'a Value]) -> BTreeMap<&'a str, Vec<&'a Value>> {
        let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut pending = schemas.to_vec();
        let mut followed = BTreeSet::new();
        while let Some(schema) = pending.pop() {
            for (keyword, value) in schema.as_object().into_iter().flatten() {
                match (keyword.as_str(), value) {
                    ("properties", Value::Object(fields)) => {
                        for (name, field) in fields {
                            names.entry(name.as_str()).or_default().push(field);
                        }
                    }
                    ("const", Value::String(variant)) => {
                        names.entry(variant.as_str()).or_default();
                    }
                    ("enum", Value::Array(variants)) => {
                        for variant in variants.iter().filter_map(Value::as_str) {
                            names.entry(variant).or_default();
                        }
                    }
                    ("$ref", Value::String(path)) if followed.insert(path) => {
                        let name = path.rsplit('/').next().unwrap_or_default();
                        pending.extend(self.definitions.get(name));
                    }
                    ("oneOf" | "anyOf" | "allOf" | "prefixItems", Value::Array(parts)) => {
                        pending.extend(parts);
                    }
                    ("items" | "additionalProperties", part) => pending.push(part),
                    ("patternProperties", Value::Object(parts)) => pending.extend(parts.values()),
                    _ => {}
                }
            }
        }
        names
    }
}
