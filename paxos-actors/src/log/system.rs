//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

use std::fs::File;
use std::path::Path;

/// Whether a folder is on tmpfs or ramfs, or would be once it is created.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) fn is_in_memory(folder: &Path) -> bool {
    const TMPFS_MAGIC: u32 = 0x0102_1994;
    const RAMFS_MAGIC: u32 = 0x8584_58f6;
    let Ok(folder) = std::path::absolute(folder) else { return false };
    // Another error than a missing folder is reported when the node opens its files.
    let nearest = folder.ancestors().find_map(|path| rustix::fs::statfs(path).ok());
    nearest.is_some_and(|system| matches!(system.f_type as u32, TMPFS_MAGIC | RAMFS_MAGIC))
}

/// On macOS, a disk in memory has an ordinary file system.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) fn is_in_memory(_: &Path) -> bool {
    false
}

/// Asks the system to free the memory in which it caches the synced bytes of a file.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) fn evict_from_cache(file: &File) {
    // This is only a hint, so an error does no harm.
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
}

/// Does nothing on other systems.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) fn evict_from_cache(_: &File) {}

/// Marks the first bytes of a file as zeros and reserves their disk blocks. It writes no data.
/// Returns false if that fails; the content of these bytes is then undefined.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) fn mark_as_zeros(file: &File, bytes: u64) -> bool {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::ZERO_RANGE, 0, bytes).is_ok()
}

/// Other systems cannot do that.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) fn mark_as_zeros(_: &File, _: u64) -> bool {
    false
}

/// Bytes that change with each boot of the machine.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) fn boot_id() -> Option<Vec<u8>> {
    std::fs::read("/proc/sys/kernel/random/boot_id").ok()
}

/// macOS has them too. Without them, a node agrees to no drop of a command.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) fn boot_id() -> Option<Vec<u8>> {
    let name =
        if cfg!(target_os = "linux") { "kernel.random.boot_id" } else { "kern.bootsessionuuid" };
    let mut sysctl = std::process::Command::new("/usr/sbin/sysctl");
    let output = sysctl.args(["-n", name]).env_clear().output().ok()?;
    output.status.success().then_some(output.stdout)
}
