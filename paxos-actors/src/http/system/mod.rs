//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
#[cfg_attr(test, allow(dead_code, reason = "on Linux, it is only compiled"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) use linux::is_own_user;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) use portable::is_own_user;
