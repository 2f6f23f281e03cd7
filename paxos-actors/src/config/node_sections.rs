//! Changes the nodes in a cluster file without changing the rest of its text.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use paxos_core::NodeId;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TomlError, value};

use crate::config::cluster_file::{ClusterFile, ClusterFileError};

impl ClusterFile {
    /// Adds a node to a cluster file, and removes outdated ones. The file is replaced atomically.
    ///
    /// # Errors
    /// See [`ClusterFileError`]. The file is unchanged then.
    #[doc(hidden)]
    pub fn add_node(
        path: &Path,
        node: NodeId,
        address: &str,
        outdated: &[NodeId],
    ) -> Result<(), ClusterFileError> {
        check_new_address(path, address)?;
        edit(path, |nodes| {
            for node in outdated {
                remove(nodes, *node);
            }
            add(nodes, node, address);
        })
    }

    /// Changes the address of a node in a cluster file, or adds the node. The file is replaced
    /// atomically.
    ///
    /// # Errors
    /// See [`ClusterFileError`]. The file is unchanged then.
    #[doc(hidden)]
    pub fn set_address(path: &Path, node: NodeId, address: &str) -> Result<(), ClusterFileError> {
        Self::set_addresses(path, &[(node, address.to_owned())].into())
    }

    /// Changes several addresses in one edit, so that nodes can exchange theirs.
    pub(crate) fn set_addresses(
        path: &Path,
        moved: &BTreeMap<NodeId, String>,
    ) -> Result<(), ClusterFileError> {
        for address in moved.values() {
            check_new_address(path, address)?;
        }
        edit(path, |nodes| {
            for (node, address) in moved {
                set_address(nodes, *node, address);
            }
        })
    }

    /// Removes a node from a cluster file. The file is replaced atomically.
    ///
    /// # Errors
    /// See [`ClusterFileError`]. The file is unchanged then.
    #[doc(hidden)]
    pub fn remove_node(path: &Path, node: NodeId) -> Result<(), ClusterFileError> {
        edit(path, |nodes| remove(nodes, node))
    }

    /// Gives a cluster file an earlier text again, after a failed change. The file is replaced
    /// atomically.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn restore(path: &Path, text: &str) -> io::Result<()> {
        replace(path, text)
    }
}

/// Parsing the changed file is not enough: files of release 24bdc03 may contain 0.0.0.0.
fn check_new_address(path: &Path, address: &str) -> Result<(), ClusterFileError> {
    let file = path.display().to_string();
    let invalid = |what| ClusterFileError::Invalid { file, line: 1, what };
    ClusterFile::check_address(address).map(drop).map_err(invalid)
}

fn edit(path: &Path, change: impl FnOnce(&mut ArrayOfTables)) -> Result<(), ClusterFileError> {
    let failed = |error| ClusterFileError::Io { path: path.to_owned(), error };
    let name = path.display().to_string();
    let old = fs::read_to_string(path).map_err(failed)?;
    // Reports errors with their line, so that the second parser cannot fail.
    ClusterFile::parse(&old, &name)?;
    let text = edited(&old, change).map_err(|error| failed(io::Error::other(error)))?;
    ClusterFile::parse(&text, &name)?;
    replace(path, &text).map_err(failed)
}

/// Replaces a file atomically.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("toml.new");
    let written = fs::File::create(&new).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.and_then(|()| fs::rename(&new, path))
}

/// The text of a cluster file with other `[[node]]` sections.
fn edited(text: &str, change: impl FnOnce(&mut ArrayOfTables)) -> Result<String, TomlError> {
    let mut document: DocumentMut = text.parse()?;
    let item = document.remove("node").unwrap_or_default();
    let mut nodes = item.into_array_of_tables().unwrap_or_default();
    change(&mut nodes);
    document.insert("node", Item::ArrayOfTables(nodes));
    Ok(document.to_string())
}

fn add(nodes: &mut ArrayOfTables, node: NodeId, address: &str) {
    let mut section = Table::new();
    section["id"] = value(node.0 as i64);
    section["address"] = value(address);
    nodes.push(section);
}

fn set_address(nodes: &mut ArrayOfTables, node: NodeId, address: &str) {
    if let Some(section) = nodes.iter_mut().find(|section| is_of(section, node)) {
        section["address"] = value(address);
        return;
    }
    add(nodes, node, address);
}

fn remove(nodes: &mut ArrayOfTables, node: NodeId) {
    nodes.retain(|section| !is_of(section, node));
}

fn is_of(section: &Table, node: NodeId) -> bool {
    section["id"].as_integer() == Some(node.0 as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::internal::ClusterId;

    fn file(nodes: &[u64]) -> ClusterFile {
        let nodes = nodes.iter().map(|node| (NodeId(*node), format!("h{node}:1"))).collect();
        ClusterFile::new(ClusterId(0xfeed), "sum", nodes)
    }

    fn with_node(text: &str, node: u64) -> String {
        edited(text, |nodes| add(nodes, NodeId(node), &format!("h{node}:1"))).unwrap()
    }

    fn without_node(text: &str, node: u64) -> String {
        edited(text, |nodes| remove(nodes, NodeId(node))).unwrap()
    }

    #[test]
    fn only_the_sections_of_nodes_change() {
        let text = file(&[1, 2]).to_toml();
        let more = with_node(&text, 3);
        assert_eq!(more, file(&[1, 2, 3]).to_toml());
        assert_eq!(without_node(&more, 3), text);
        assert_eq!(without_node(&more, 1), file(&[2, 3]).to_toml());
        assert_eq!(without_node(&more, 9), more);
    }

    #[test]
    fn comments_and_other_sections_are_kept() {
        let head = "version = 1\ncluster = \"0000000000000000000000000000feed\" # ours\n\
                    service = \"sum\"\n";
        let one = "[[node]] # the first\nid=1 # the old one\naddress = \"h1:1\"\n";
        let text = format!("{head}{one}[log]\nsegment_bytes = 4096\n");
        let more = with_node(&text, 2);
        let nodes = ClusterFile::parse(&more, "x").unwrap().nodes;
        assert_eq!(nodes.values().collect::<Vec<_>>(), ["h1:1", "h2:1"]);
        assert!(more.contains("# ours") && more.contains("# the old one"), "{more}");
        assert_eq!(without_node(&more, 2), text);
        assert!(!without_node(&more, 1).contains("h1:1"));
    }

    #[test]
    fn an_invalid_change_leaves_the_file_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.toml");
        fs::write(&path, file(&[1]).to_toml()).unwrap();
        assert!(ClusterFile::add_node(&path, NodeId(2), "nowhere", &[]).is_err());
        assert!(ClusterFile::remove_node(&path, NodeId(1)).is_err(), "no node is left");
        assert_eq!(ClusterFile::load(&path).unwrap(), file(&[1]));
        ClusterFile::add_node(&path, NodeId(2), "h2:1", &[]).unwrap();
        assert_eq!(ClusterFile::load(&path).unwrap(), file(&[1, 2]));
        assert!(ClusterFile::set_address(&path, NodeId(2), "h1:1").is_err(), "node 1 is there");
        ClusterFile::set_address(&path, NodeId(2), "h3:1").unwrap();
        assert_eq!(ClusterFile::load(&path).unwrap().address(NodeId(2)), Some("h3:1"));
    }
}
