//! Counts the handshakes in progress.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// The handshakes in progress, in total and for each source address.
#[derive(Debug, Default)]
pub(crate) struct HalfOpenCounts(Mutex<(usize, BTreeMap<IpAddr, usize>)>);

/// A handshake in progress, counted until it is dropped.
pub(crate) struct HalfOpen {
    counts: Arc<HalfOpenCounts>,
    source: IpAddr,
}

impl HalfOpenCounts {
    /// The number of handshakes in progress.
    pub(crate) fn total(&self) -> usize {
        self.0.lock().0
    }

    /// Counts a handshake. Returns `None` if there are too many in total, or with this source.
    pub(crate) fn add(
        self: &Arc<Self>,
        source: IpAddr,
        max: usize,
        per_source: usize,
    ) -> Option<HalfOpen> {
        let (total, sources) = &mut *self.0.lock();
        let count = sources.get(&source).copied().unwrap_or_default();
        if *total >= max || count >= per_source {
            return None;
        }
        *total += 1;
        sources.insert(source, count + 1);
        Some(HalfOpen { counts: self.clone(), source })
    }
}

impl Drop for HalfOpen {
    fn drop(&mut self) {
        let (total, sources) = &mut *self.counts.0.lock();
        *total -= 1;
        if let Some(count) = sources.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                sources.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_cannot_use_all_places() {
        let counts = Arc::<HalfOpenCounts>::default();
        let add = |source: u8| counts.add(IpAddr::from([10, 0, 0, source]), 3, 2);
        let first = [add(1), add(1)];
        assert!(first.iter().all(Option::is_some) && add(1).is_none());
        let other = add(2);
        assert!(other.is_some() && add(3).is_none(), "three in total");
        drop(first);
        assert!(add(1).is_some());
        drop(other);
        assert_eq!((counts.total(), counts.0.lock().1.len()), (0, 0));
    }
}
