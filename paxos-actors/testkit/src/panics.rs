//! Turns panics into findings. They are not printed: shrinking repeats them hundreds of times.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::finding::{Finding, FindingKind};

thread_local! {
    /// `Some` within [`catch`], with the first panic so far.
    static CAUGHT: RefCell<Option<Option<String>>> = const { RefCell::new(None) };
}

/// Runs a function. Any panic on this thread is a finding, even if a task or a node catches it.
pub(crate) fn catch<T>(run: impl FnOnce() -> Result<T, Finding>) -> Result<T, Finding> {
    static HOOK: Once = Once::new();
    HOOK.call_once(extend_hook);
    let outer = CAUGHT.replace(Some(None));
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    match (CAUGHT.replace(outer).flatten(), result) {
        (None, Ok(result)) => result,
        (text, _) => {
            let text = text.unwrap_or_else(|| "The code has panicked.".to_owned());
            Err(Finding::new(FindingKind::Panic, text))
        }
    }
}

/// The first panic since the innermost [`catch`] began.
pub(crate) fn first() -> Option<Finding> {
    CAUGHT.with_borrow(Clone::clone).flatten().map(|text| Finding::new(FindingKind::Panic, text))
}

fn extend_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let store = |caught: &RefCell<Option<Option<String>>>| {
            let place =
                panic.location().map(|location| format!(" at {location}")).unwrap_or_default();
            let message = panic.payload_as_str().unwrap_or("no message");
            caught.borrow_mut().as_mut()?.get_or_insert(format!("Panic{place}: {message}"));
            Some(())
        };
        if CAUGHT.try_with(store).ok().flatten().is_none() {
            previous(panic);
        }
    }));
}
