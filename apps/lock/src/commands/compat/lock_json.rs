//! A lock in the JSON output of `show` and `list`.

use serde::Serialize;

use lock::Token;
use lock::machine::{HolderView, LockView};

/// A lock, with the field `holder` that scripts of release 24bdc03 read.
#[derive(Serialize)]
pub struct LockJson<'a> {
    #[serde(flatten)]
    lock: &'a LockView,
    /// The first holder, so that a shared lock does not look free either.
    holder: Option<Holder<'a>>,
}

#[derive(Serialize)]
struct Holder<'a> {
    token: Token,
    #[serde(flatten)]
    view: &'a HolderView,
}

impl<'a> From<&'a LockView> for LockJson<'a> {
    fn from(lock: &'a LockView) -> Self {
        let holder = lock.holders.first().map(|view| Holder { token: lock.last, view });
        LockJson { lock, holder }
    }
}
