//! The identity file of release 24bdc03.

use paxos_core::internal::ClusterId;
use paxos_core::{MemberRole, NodeId};
use serde::{Deserialize, Serialize};

use super::membership::OldMembership;
use crate::log::DataIdentity;

#[derive(Deserialize)]
struct OldIdentityFile {
    identity: OldIdentity,
    crc32c: u32,
}

#[derive(Serialize, Deserialize)]
struct OldIdentity {
    cluster: ClusterId,
    node: NodeId,
    genesis: OldMembership,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    witness: bool,
}

/// Converts the text of the file, or says how it is damaged. `leads` is the key of the node in its
/// cluster file.
pub(super) fn convert(text: &[u8], service: &str, leads: bool) -> Result<DataIdentity, String> {
    let file: OldIdentityFile = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let compact = serde_json::to_vec(&file.identity).expect("an identity is plain data");
    if crc32c::crc32c(&compact) != file.crc32c {
        return Err("its checksum is wrong".to_owned());
    }
    let OldIdentity { cluster, node, genesis, witness } = file.identity;
    let genesis = genesis.convert(service);
    let role = match genesis.members.get(&node) {
        _ if witness => MemberRole::Witness,
        _ if !leads => MemberRole::ReadReplica,
        Some(member) => member.role,
        None => MemberRole::Learner,
    };
    Ok(DataIdentity { cluster, node, genesis, role })
}
