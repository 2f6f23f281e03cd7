//! Items that only the crates of this workspace need. They can change in any release.

pub use crate::admin::backup::{LogConnection, forget_backups};
pub use crate::admin::drops::read_failure;
pub use crate::admin::founding::{SendOrderError, send_order};
pub use crate::admin::pending::{order_pending, read_pending};
pub use crate::admin::rejoin::RejoinPlan;
pub use crate::admin::replicas::KeepCall;
pub use crate::client::basis::SharedBasis;
pub use crate::client::cluster::add_member_addresses;
pub use crate::client::cluster_search::{ClusterSearch, SeveralClusters};
pub use crate::client::discovery::{
    Discovery, FoundMember, PeerAnswer, PeerAnswers, describe_silence,
};
pub use crate::client::error::is_timeout;
pub use crate::client::local::LocalNode;
pub use crate::client::messages::output_of;
pub use crate::client::pace::measured_timeout;
pub use crate::client::typed::{execute_keyed, undecodable};
pub use crate::endpoint::Endpoint;
pub use crate::endpoint::bind::{BindError, EndpointConfig, TransportOptions};
pub use crate::endpoint::dial::link::{Link, Links};
pub use crate::endpoint::dial::link_state::AddressSource;
pub use crate::endpoint::incoming_order::IncomingOrder;
pub use crate::endpoint::state::certificate::EndpointCertificate;
pub use crate::endpoint::state::service::{Caller, Replies, Service};
pub use crate::endpoint::state::socket::EndpointSocket;
pub use crate::endpoint::waiting::{MemberDial, MemberDials, WaitingEndpoint};
pub use crate::pki::authority::{Authority, KeyKind, LEAF_LIFE};
pub use crate::pki::certs;
pub use crate::pki::credentials::{CertificateReport, Serial, expiry_warning};
pub use crate::pki::git_ignore::{GIT_IGNORE, KEY_PATTERNS, keep_out_of_git};
pub use crate::pki::host_name::{FURTHER_NAMES_MAX, HostName};
pub use crate::pki::identity::{ANY_CLUSTER, Identity, IdentityRole, is_admin, server_name};
pub use crate::pki::leaf::{CERTIFICATE_FILE, Leaf};
pub use crate::pki::private_file::{PrivateFileError, open_private};
#[cfg(feature = "secret")]
pub use crate::pki::secret::derive_authority;
#[cfg(feature = "secret")]
pub use crate::pki::secret_authority::SecretAuthority;
pub use crate::pki::validity::{ExpiryWarning, Validity};
pub use crate::pki::variables::VARIABLE_NAMES;
pub use crate::status::cluster_status::{ClusterStatus, NodeView, ObservedChange};
pub use crate::status::failover::Failover;
pub use crate::status::health::backups::{BACKUP_LAG_MAX, CLOCK_TOLERANCE};
pub use crate::status::health::has_small_mtu;
pub use crate::status::health::survival::{StopRisk, shortfall_of_running};
pub use crate::status::observer::ClusterObserver;
pub use crate::transport::busy_port::retry_while_in_use;
pub use crate::transport::dial::DialError;
pub use crate::transport::https::{HttpsCertificate, HttpsClient};
pub use crate::transport::limits::Limits;
pub use crate::transport::network::{Entropy, Sockets, Udp};
pub use crate::transport::path_probe::required_mtu;
pub use crate::transport::tls::provider;
pub use crate::wire::backup::{BackupCondition, BackupProgress, LogPage, LogPageRequest};
pub use crate::wire::call_frames::decode_response;
pub use crate::wire::codec::{Codec, Protocol};
pub use crate::wire::discovery::{
    FormationTerms, FoundingStance, PeerDetails, WAITS_FOR_CLUSTER, WaitingPeer,
};
pub use crate::wire::drops::{DroppedCommand, DroppedCommands, FailedCommand, FailurePage};
pub use crate::wire::finding::{CatchUpProgress, CatchUpStep};
pub use crate::wire::founding::{FoundingOrder, OrderAnswer};
pub use crate::wire::frame;
pub use crate::wire::frame::{CLIENT_FRAME_MAX, FrameDecoder, PEER_FRAME_MAX, append};
pub use crate::wire::pending::PendingStatus;
pub use crate::wire::protocol::VERSION;
pub use crate::wire::protocol::change::MembershipRequest;
pub use crate::wire::protocol::client::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Response, check_topics,
};
pub use crate::wire::protocol::peer::{Forwarded, Hello, HelloAnswer, PeerRefusal, Relay};
pub use crate::wire::protocol::reports::{ChangeRecord, LinkReport, MembersReport};
pub use crate::wire::protocol::status::{
    CommandRate, HeartbeatPage, NetworkDetails, NodeFacts, ReceivedHeartbeat, Versions,
};
pub use crate::wire::protocol::unavailable::Unavailable;
