//! What an operator writes: the cluster file and the settings of a node.

pub(crate) mod cluster_file;
pub(crate) mod folders;
pub(crate) mod gateway_options;
pub(crate) mod host_variables;
pub(crate) mod listen_address;
pub(crate) mod merged_settings;
mod node_sections;
pub(crate) mod public_url;
pub(crate) mod setting_ranges;
pub(crate) mod settings;
pub(crate) mod settings_layer;
pub(crate) mod start_error;

pub use cluster_file::{ClusterFile, ClusterFileError};
pub use public_url::{PublicUrl, WebOrigin};
pub use settings::{NodeSettings, TimerMode};
pub use start_error::StartError;
