//! Items that only the crates of this workspace need. They can change in any release.

use crate::Endpoint;
pub use crate::client::backup::{add_member_addresses, forget_backups};
pub use crate::client::basis::SharedBasis;
pub use crate::client::cluster_search::{ClusterSearch, SeveralClusters};
pub use crate::client::discovery::{
    Discovery, FoundMember, PeerAnswer, PeerAnswers, describe_answers, describe_silence,
};
pub use crate::client::drops::read_failure;
pub use crate::client::error::is_timeout;
pub use crate::client::founding::{SendOrderError, send_order};
pub use crate::client::health::backups::{BACKUP_LAG_MAX, CLOCK_TOLERANCE};
pub use crate::client::health::{has_small_mtu, shortfall_of_running};
pub use crate::client::pace::measured_timeout;
pub use crate::client::typed::execute_keyed;
pub use crate::endpoint::incoming_order::IncomingOrder;
pub use crate::endpoint::state::socket::EndpointSocket;
pub use crate::endpoint::waiting::{MemberDial, MemberDials, WaitingAnswer, WaitingEndpoint};
pub use crate::pki::git_ignore::{GIT_IGNORE, KEY_PATTERNS, keep_out_of_git};
pub use crate::pki::host_name::FURTHER_NAMES_MAX;
pub use crate::pki::private_file::{PrivateFileError, open_private};
pub use crate::pki::variables::{SECRET_VARIABLES, VARIABLE_NAMES};
#[cfg(feature = "secret")]
pub use crate::pki::{secret::derive_authority, secret_authority::SecretAuthority};
pub use crate::transport::busy_port::retry_while_in_use;
pub use crate::wire::call_frames::decode_response;
pub use crate::wire::discovery::{FormationTerms, FoundingStance, WAITS_FOR_CLUSTER, WaitingPeer};
pub use crate::wire::drops::FailurePage;
pub use crate::wire::founding::{FoundingOrder, OrderAnswer};
pub use crate::wire::protocol::client::check_topics;

/// Like [`Endpoint::close`], before a restart. The next run resets the connections that
/// miss the notice.
pub async fn close_at_once(endpoint: Endpoint) {
    endpoint.close_within(Endpoint::FAREWELL_TIME).await;
}
