//! Binds a port that this process may just have closed.
//!
//! If another thread starts a child process, the child has a copy of every socket until it runs its
//! program. So a port can stay in use for some milliseconds after its socket was closed.

use std::io::{self, ErrorKind};
use std::thread::sleep;
use std::time::Duration;

const RETRIES_MAX: u32 = 50;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Repeats `bind` while its port is in use. This blocks the thread for up to about 500 ms.
///
/// # Errors
/// The error of the last call.
pub fn retry_while_in_use<T>(mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..RETRIES_MAX {
        match bind() {
            Err(error) if error.kind() == ErrorKind::AddrInUse => sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
    bind()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_error_ends_the_retries() {
        let mut errors = [ErrorKind::AddrInUse, ErrorKind::AddrNotAvailable].into_iter();
        let result = retry_while_in_use::<()>(|| Err(errors.next().unwrap().into()));
        assert_eq!(result.unwrap_err().kind(), ErrorKind::AddrNotAvailable);
    }
}
