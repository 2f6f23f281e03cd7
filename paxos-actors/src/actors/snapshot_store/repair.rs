//! Replaces a damaged snapshot by one of the live state.

use std::path::Path;

use super::LOG_TARGET;
use crate::runtime::messages::ApplyInput;
use crate::runtime::router::Router;

/// The newest snapshot, which is this file, is damaged.
pub(super) fn request_repair(router: &Router, file: &Path) {
    if !router.load.snapshot_damage.on_found(file) {
        return;
    }
    tracing::error!(
        target: LOG_TARGET,
        file = %file.display(), "a snapshot is damaged, saving a new one: check the disk"
    );
    if let Some(exports) = &router.exports {
        let mut exports = exports.lock();
        exports.retention.set_files(&[]);
        exports.is_wanted = true;
        router.send_local(exports.stored());
    }
    router.send_to_state_machine(ApplyInput::RequestSnapshot);
}
