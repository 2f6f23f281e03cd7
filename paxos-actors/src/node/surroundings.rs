//! What the loop of a node gets from outside: the machine, or a simulation in virtual time.

use std::path::Path;

use paxos_net::Network;
use paxos_net::internal::KeyKind;

use crate::config::start_error::StartError;
use crate::runtime::clock::Clock;
use crate::runtime::environment::Environment;

/// Opens the certificate and the disks for one run. It gets the folder of the node, and its data
/// directory.
pub type OpenEnvironment = Box<dyn FnMut(&Path, &Path) -> Result<Environment, StartError>>;

/// The surroundings of a node, for all its runs in one process.
pub struct Surroundings {
    /// The clock while the node has no data.
    pub clock: Clock,
    /// The network while the node has no data.
    pub network: Network,
    /// The kind of the keys that derive from a secret.
    pub keys: KeyKind,
    /// False in virtual time. The node then starts no thread, and never looks at the names and the
    /// addresses of the machine.
    pub is_real: bool,
    /// The loop calls it before each run.
    pub open: OpenEnvironment,
}

impl Surroundings {
    /// The clock and the disks of this machine.
    pub fn of_machine(network: Network) -> Self {
        Surroundings {
            clock: Clock::Machine,
            network: network.clone(),
            keys: KeyKind::default(),
            is_real: true,
            open: Box::new(move |folder, data| {
                Ok(Environment {
                    network: network.clone(),
                    ..Environment::of_folders(folder, data)?
                })
            }),
        }
    }
}
