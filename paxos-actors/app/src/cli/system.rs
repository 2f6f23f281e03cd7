//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) use portable::*;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux {
    use std::ffi::CString;
    use std::io;
    use std::os::unix::ffi::OsStrExt;
    use std::path::PathBuf;

    /// The program of this process, even if an upgrade has replaced its file.
    pub(crate) fn running_program() -> io::Result<PathBuf> {
        Ok(PathBuf::from("/proc/self/exe"))
    }

    /// After an `exec` of [`running_program`], `ps` and `pkill` would know this process as `exe`.
    /// Call it on the main thread.
    pub(crate) fn restore_process_name() {
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        if let Ok(name) = CString::new(program.file_name().unwrap_or_default().as_bytes()) {
            rustix::thread::set_name(&name).ok();
        }
    }

    /// A transparent huge page takes all of its memory at its first use.
    pub(crate) fn disable_huge_pages() {
        rustix::thread::disable_transparent_huge_pages(true).ok();
    }

    /// The signals that this process ignores. Signal n is bit n - 1.
    pub(crate) fn ignored_signals() -> Option<u64> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
        u64::from_str_radix(mask.trim(), 16).ok()
    }
}

#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable {
    pub(crate) fn running_program() -> std::io::Result<std::path::PathBuf> {
        std::env::current_exe()
    }

    pub(crate) fn restore_process_name() {}

    pub(crate) fn disable_huge_pages() {}

    pub(crate) fn ignored_signals() -> Option<u64> {
        None
    }
}
