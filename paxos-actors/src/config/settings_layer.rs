//! One source of settings, such as `settings.toml` or `PAXOS_SETTINGS`.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use paxos_core::ElectionOptions;
use paxos_core::internal::parse_duration;
use paxos_net::internal::{Codec, Limits};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::config::cluster_file::line_of;
use crate::config::gateway_options::GatewayOptions;
use crate::config::setting_ranges;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::log::{LogOptions, SnapshotOptions};

/// The maximum size of the text of a layer in bytes.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The keys of [`SharedSettings`]. All others belong to [`NodeSettings`].
const SHARED_KEYS: [&str; 9] =
    ["codec", "election", "log", "snapshots", "gateway", "limits", "lease", "phase1", "phase2"];

/// The settings of one source. A key that it lacks is not set, so a lower layer decides.
#[derive(Clone, Debug, Default)]
pub struct SettingsLayer {
    pub(super) shared: Map<String, Value>,
    pub(super) node: Map<String, Value>,
}

/// The settings that a cluster file or a preset has too. Hosts usually have the same ones.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SharedSettings {
    pub(crate) codec: Codec,
    pub(crate) election: ElectionOptions,
    pub(crate) log: LogOptions,
    pub(crate) snapshots: SnapshotOptions,
    pub(crate) gateway: GatewayOptions,
    pub(crate) limits: Limits,
    #[serde(flatten)]
    pub(crate) founding: FoundingSettings,
}

/// The settings that apply only when a cluster is founded.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FoundingSettings {
    #[serde(deserialize_with = "lease")]
    pub(crate) lease: Option<Duration>,
    pub(crate) phase1: Option<u64>,
    pub(crate) phase2: Option<u64>,
}

impl SettingsLayer {
    /// Parses a TOML document. Where a variable has only one line, it can be an inline table.
    ///
    /// # Errors
    /// The line and the key of the first mistake.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("it has more than {TEXT_BYTES_MAX} bytes"));
        }
        let located = |(span, what): (Range<usize>, String)| {
            format!("line {}: {what}", line_of(text, span.start))
        };
        // The types come first. They bound the depth of the values, which a conversion would
        // follow until the stack overflows.
        check(parse_table(text).map_err(located)?).map_err(located)?;
        let table = Spanned::new(0..0, parse_table(text).map_err(located)?);
        let values = Map::deserialize(toml::de::Deserializer::from(table)).map_err(describe)?;
        let (shared, node) = values.into_iter().partition(|(key, _)| SHARED_KEYS.contains(&&**key));
        Ok(SettingsLayer { shared, node })
    }

    /// Reads `settings.toml` in the folder of a node. Without that file, nothing is set.
    pub(crate) fn of_folder(folder: &Path) -> Result<Self, StartError> {
        let path = folder.join(NodeSettings::FILE);
        let limit = TEXT_BYTES_MAX as u64 + 1;
        let layer = match File::open(&path).and_then(|file| io::read_to_string(file.take(limit))) {
            Ok(text) => Self::parse(&text),
            // A broken link is an error: without its target, an upgrade would not be held.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                Ok(Self::default())
            }
            Err(error) => Err(error.to_string()),
        };
        layer.map_err(|reason| StartError::Settings { path, reason })
    }

    /// Sets each field of `settings` that differs from its default.
    pub(crate) fn set(&mut self, settings: &NodeSettings) {
        let defaults = fields_of(&NodeSettings::default());
        let mut fields = fields_of(settings);
        fields.retain(|key, value| defaults[key] != *value);
        self.node.extend(fields);
    }

    /// Sets one key of [`NodeSettings`], even to its default.
    pub(crate) fn set_flag(&mut self, key: &str, value: bool) {
        self.node.insert(key.to_owned(), value.into());
    }
}

/// The keys and values of a struct of settings.
pub(super) fn fields_of(settings: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(settings) {
        Ok(Value::Object(fields)) => fields,
        other => unreachable!("settings are a struct of plain data, and not {other:?}"),
    }
}

fn parse_table(text: &str) -> Result<DeTable<'_>, (Range<usize>, String)> {
    let malformed = |error: toml::de::Error| {
        let span = error.span().unwrap_or(0..0);
        let advice = "Write TOML, such as { priority = 1, snapshots.keep = 3 }";
        (span, format!("{}. {advice}", describe(error)))
    };
    if text.trim_start().starts_with('{')
        && let DeValue::Table(table) = DeValue::parse(text.trim()).map_err(malformed)?.into_inner()
    {
        return Ok(table);
    }
    DeTable::parse(text).map(Spanned::into_inner).map_err(malformed)
}

/// Decodes each key alone, so that an error can name it.
fn check(table: DeTable<'_>) -> Result<(), (Range<usize>, String)> {
    setting_ranges::check(&table)?;
    for (key, value) in table {
        let name = key.get_ref().to_string();
        let span = key.span();
        let alone = Spanned::new(span.clone(), DeTable::from_iter([(key, value)]));
        let alone = toml::de::Deserializer::from(alone);
        let is_shared = SHARED_KEYS.contains(&&*name);
        let error = if is_shared {
            SharedSettings::deserialize(alone).err()
        } else {
            NodeSettings::deserialize(alone).err()
        };
        let Some(error) = error else { continue };
        let span = error.span().unwrap_or(span);
        let why = describe(error);
        if !is_shared && why.starts_with("unknown field") {
            return Err((span, format!("{why}, or {}", SHARED_KEYS.join(", "))));
        }
        return Err((span, format!("{name}: {why}")));
    }
    Ok(())
}

fn describe(error: toml::de::Error) -> String {
    error.message().trim().replace('\n', ", ")
}

fn lease<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    match String::deserialize(from).as_deref() {
        Ok("none") => Ok(Some(Duration::ZERO)),
        Ok(text) => parse_duration(text).map(Some).map_err(D::Error::custom),
        Err(_) => Err(D::Error::custom("write a text, such as \"500ms\" or \"none\"")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn unknown_keys_and_wrong_values_are_named_with_their_line() {
        for (text, part) in [
            ("priorty = 1", "priorty"),
            ("cluster = '00'", "cluster"),
            ("snapshots.kep = 1", "kep"),
            ("snapshots.keep = 0", "keep"),
            ("snapshot.keep = 1", "snapshots"),
            ("priority = 'high'", "priority"),
            ("priority=1,rejoin=false", "such as"),
            ("lease = 5", "lease"),
            ("phase2 = -1", "phase2"),
            ("priority = 1\r\n\r\nrejoin = 'yes'", "line 3: rejoin"),
        ] {
            let error = SettingsLayer::parse(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn deeply_nested_keys_are_refused() {
        let keys = vec!["a"; 70].join(".");
        let nested = (0..70).fold("1".to_owned(), |inner, _| format!("{{{keys}={inner}}}"));
        let parse = move || SettingsLayer::parse(&format!("election = {nested}"));
        let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(parse).unwrap();
        assert!(thread.join().unwrap().unwrap_err().contains("unknown field `a`"));
    }

    proptest! {
        #[test]
        fn a_document_and_an_inline_table_set_the_same(priority: u8, keep in 1..100u8) {
            let document = format!("priority = {priority}\n[snapshots]\nkeep = {keep}");
            let document = SettingsLayer::parse(&document).unwrap();
            let inline = format!(" {{ priority = {priority}, snapshots.keep = {keep} }}\n");
            let inline = SettingsLayer::parse(&inline).unwrap();
            prop_assert_eq!(&document.node["priority"], priority);
            prop_assert_eq!((document.node, document.shared), (inline.node, inline.shared));
        }
    }
}
