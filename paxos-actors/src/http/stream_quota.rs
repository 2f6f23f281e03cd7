//! Limits the event streams of a server, and those of each user.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Counts the open streams. One user may have a quarter of them.
pub(super) struct StreamQuota {
    max: usize,
    open: Mutex<OpenStreams>,
}

#[derive(Default)]
struct OpenStreams {
    total: usize,
    by_user: BTreeMap<String, usize>,
}

/// Its stream counts until it is dropped.
pub(super) struct StreamPermit {
    quota: Arc<StreamQuota>,
    user: Option<String>,
}

impl StreamQuota {
    pub(super) fn new(max: usize) -> Self {
        StreamQuota { max, open: Mutex::default() }
    }

    /// `None` at a limit.
    pub(super) fn acquire(self: &Arc<Self>, user: Option<String>) -> Option<StreamPermit> {
        let mut open = self.open.lock();
        let own = user.as_ref().and_then(|user| open.by_user.get(user)).copied().unwrap_or(0);
        if open.total >= self.max || own >= self.max.div_ceil(4) {
            return None;
        }
        open.total += 1;
        open.by_user.extend(user.clone().map(|user| (user, own + 1)));
        Some(StreamPermit { quota: self.clone(), user })
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let mut open = self.quota.open.lock();
        open.total -= 1;
        if let Some(user) = self.user.take()
            && let Some(own @ 2..) = open.by_user.remove(&user)
        {
            open.by_user.insert(user, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_leaves_streams_to_other_callers() {
        let quota = Arc::new(StreamQuota::new(12));
        let take_all = |user: Option<&str>| {
            Vec::from_iter(std::iter::from_fn(|| quota.acquire(user.map(str::to_owned))))
        };
        let permits = [Some("eve"), Some("ada"), None].map(take_all);
        assert_eq!(permits.map(|permits| permits.len()), [3, 3, 6]);
        let open = quota.open.lock();
        assert!(open.total == 0 && open.by_user.is_empty());
    }
}
