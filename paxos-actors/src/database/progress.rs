//! Lets a store report that a long call still advances, so that it does not count as blocked.

use std::cell::RefCell;
use std::rc::Rc;

pub(crate) type ProgressListener = Rc<dyn Fn()>;

thread_local! {
    static LISTENER: RefCell<Option<ProgressListener>> = const { RefCell::new(None) };
}

/// Restores the previous listener of this thread when it is dropped.
pub(crate) struct ProgressScope(Option<ProgressListener>);

/// Reports that the call on this thread has done more of its work.
pub fn report_progress() {
    if let Some(listener) = LISTENER.with_borrow(Option::clone) {
        listener();
    }
}

impl ProgressScope {
    pub(crate) fn enter(listener: ProgressListener) -> Self {
        ProgressScope(LISTENER.replace(Some(listener)))
    }
}

impl Drop for ProgressScope {
    fn drop(&mut self) {
        LISTENER.set(self.0.take());
    }
}
