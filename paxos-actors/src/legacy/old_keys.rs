//! The keys of a cluster file of release 24bdc03.
//!
//! They are renamed in the parsed file. Values keep their place in the text, so errors name the
//! right line, and an operator can add newer settings to an old file.

use std::collections::BTreeSet;
use std::ops::Range;

use paxos_core::NodeId;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The place of an error in the text, and its description.
type Mistake = (Range<usize>, String);

/// Keys of `[leadership]`, and their names in `[election.phi]`.
const PHI_KEYS: [(&str, &str); 3] = [
    ("phi_threshold", "threshold"),
    ("phi_window", "window"),
    ("phi_sigma_floor", "min_deviation"),
];

/// Replaces the old keys of a file by the present ones.
pub(crate) fn rename_keys(file: &mut DeTable<'_>) -> Result<(), Mistake> {
    if let Some(mut net) = file.remove("net") {
        let net = section(&mut net, "net")?;
        if let Some(codec) = net.remove("codec") {
            insert(file, "net.codec", "codec", codec)?;
        }
        if let Some(key) = net.keys().next() {
            let what = format!("unknown field `{}`, expected `codec`", key.get_ref());
            return Err((key.span(), what));
        }
    }
    if let Some(mut leadership) = file.remove("leadership") {
        let settings = section(&mut leadership, "leadership")?;
        merge_detector_into_policy(settings)?;
        group_phi_keys(settings)?;
        insert(file, "leadership", "election", leadership)?;
    }
    if let Some(batching) = file.remove("batching") {
        insert(file, "batching", "gateway", batching)?;
    }
    remove_leads(file)
}

/// The nodes with `leads = false` in a valid cluster file. The learners among them are read
/// replicas, which the memberships of that release do not record.
pub(crate) fn read_replicas(text: &str) -> BTreeSet<NodeId> {
    let file: toml::Table = text.parse().unwrap_or_default();
    let nodes = file.get("node").and_then(toml::Value::as_array).into_iter().flatten();
    nodes
        .filter(|node| node.get("leads").and_then(toml::Value::as_bool) == Some(false))
        .filter_map(|node| u64::try_from(node.get("id")?.as_integer()?).ok())
        .map(NodeId)
        .collect()
}

fn merge_detector_into_policy(settings: &mut DeTable<'_>) -> Result<(), Mistake> {
    let detector = settings.remove("detector");
    let policy = settings.get_mut("policy").map(Spanned::get_mut);
    let Some(policy) = policy.filter(|policy| policy.as_str() == Some("failure-detector")) else {
        let what = "a detector needs policy = \"failure-detector\": set it, or remove the detector";
        return detector.map_or(Ok(()), |detector| Err((detector.span(), what.to_owned())));
    };
    let name = detector.as_ref().map_or(Ok("phi"), policy_of)?;
    *policy = DeValue::String(name.into());
    Ok(())
}

fn policy_of(detector: &Spanned<DeValue<'_>>) -> Result<&'static str, Mistake> {
    match detector.get_ref().as_str() {
        Some("phi") => Ok("phi"),
        Some("fixed") => Ok("fixed"),
        Some("outside") => Ok("external"),
        _ => Err((detector.span(), r#"detector must be "phi", "fixed" or "outside""#.to_owned())),
    }
}

fn group_phi_keys(settings: &mut DeTable<'_>) -> Result<(), Mistake> {
    let mut phi = DeTable::new();
    for (old, new) in PHI_KEYS {
        if let Some(value) = settings.remove(old) {
            insert(&mut phi, old, new, value)?;
        }
    }
    let Some(span) = phi.values().next().map(Spanned::span) else { return Ok(()) };
    insert(settings, "phi_*", "phi", Spanned::new(span, DeValue::Table(phi)))
}

/// Only the migration of a data directory needs `leads`. After it, the membership has the roles.
fn remove_leads(file: &mut DeTable<'_>) -> Result<(), Mistake> {
    let Some(DeValue::Array(nodes)) = file.get_mut("node").map(Spanned::get_mut) else {
        return Ok(());
    };
    for node in nodes.iter_mut() {
        if let Some(leads) = section(node, "node")?.remove("leads")
            && !leads.get_ref().is_bool()
        {
            return Err((leads.span(), "leads must be true or false".to_owned()));
        }
    }
    Ok(())
}

fn section<'a, 'text>(
    value: &'a mut Spanned<DeValue<'text>>,
    name: &str,
) -> Result<&'a mut DeTable<'text>, Mistake> {
    let span = value.span();
    match value.get_mut() {
        DeValue::Table(table) => Ok(table),
        _ => Err((span, format!("{name} must be a section"))),
    }
}

/// Stores the value of the key `old` under the key `new`.
fn insert<'text>(
    table: &mut DeTable<'text>,
    old: &str,
    new: &'static str,
    value: Spanned<DeValue<'text>>,
) -> Result<(), Mistake> {
    if table.contains_key(new) {
        let what = format!("`{old}` is the old name of `{new}`, and both are set: keep one");
        return Err((value.span(), what));
    }
    table.insert(Spanned::new(value.span(), new.into()), value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClusterFile;

    const HEAD: &str = "version = 1\ncluster = \"0000000000000000000000000000feed\"\n";
    const NODE: &str = "node = [{ id = 1, address = \"h1:1\" }]\n";
    const DETECTOR: &str = "[leadership]\npolicy = 'failure-detector'\n";

    fn parse(settings: &str) -> Result<ClusterFile, String> {
        let text = format!("{HEAD}{NODE}{settings}");
        ClusterFile::parse(&text, "file").map_err(|error| error.to_string())
    }

    #[test]
    fn old_keys_mean_the_same_as_the_present_ones() {
        let phi = "phi_threshold = 9\nphi_window = 50\nphi_sigma_floor = '1.5ms'";
        for (old, new) in [
            ("[net]\ncodec = 'json'", "codec = 'json'"),
            ("[batching]\nbatch_bytes = 77", "[gateway]\nbatch_bytes = 77"),
            ("[leadership]\nspread = '2m'", "[election]\nspread = '120s'"),
            (DETECTOR, "election.policy = 'phi'"),
            (&format!("{DETECTOR}detector = 'fixed'"), "election.policy = 'fixed'"),
            (&format!("{DETECTOR}detector = 'outside'"), "election.policy = 'external'"),
            (
                &format!("{DETECTOR}detector = 'phi'\n{phi}"),
                "election.policy = 'phi'\n\
                 election.phi = { threshold = 9.0, window = 50, min_deviation = '1500us' }",
            ),
            ("log.segment_bytes = 100", "log.segment_bytes = 4096"),
            ("limits.requests_per_connection = 99999", "limits.requests_per_connection = 65536"),
        ] {
            assert_eq!(parse(old).unwrap(), parse(new).unwrap(), "{old}");
            assert_ne!(parse(old), parse(""), "{old}");
        }
    }

    #[test]
    fn errors_in_old_keys_name_their_line() {
        for (settings, expected) in [
            ("net = 1", "file:4: net must be a section"),
            ("[net]\ncodec = 'xml'", "file:5: unknown variant `xml`"),
            ("[net]\ncolor = 1", "file:5: unknown field `color`"),
            ("[batching]\nbatch_bytes = 0", "file:5: batch_bytes must be from 1"),
            ("[election]\n[leadership]", "file:5: `leadership` is the old name of `election`"),
            ("[leadership]\ndetector = 'phi'", "file:5: a detector needs policy"),
            (&format!("{DETECTOR}detector = 'x'"), "file:6: detector must be"),
            (&format!("{DETECTOR}phi_window = 1"), "file:4: the window of phi must be"),
        ] {
            let error = parse(settings).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn nodes_that_never_lead_are_read_replicas() {
        let text = format!(
            "{HEAD}[[node]]\nid = 1\naddress = '0.0.0.0:1'\n\
             [[node]]\nid = 2\naddress = 'h2:1'\nleads = false\n\
             [[node]]\nid = 3\naddress = 'h3:1'\nleads = true\n"
        );
        assert_eq!(ClusterFile::parse(&text, "file").unwrap().nodes.len(), 3);
        assert_eq!(read_replicas(&text), [NodeId(2)].into());
        let error = ClusterFile::parse(&text.replace("false", "'no'"), "file").unwrap_err();
        assert_eq!(error.to_string(), "file:9: leads must be true or false");
    }
}
