//! An index of watchers by topic, so that an event costs nothing for watchers of other topics.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::TopicFilter;

/// Watchers by the topics that they wait for. A number identifies each watcher.
#[derive(Debug, Default)]
pub struct TopicIndex {
    exact: BTreeMap<String, BTreeSet<u64>>,
    prefixes: BTreeMap<String, BTreeSet<u64>>,
    /// The lengths of the prefixes in bytes, and how many prefixes have each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

impl TopicIndex {
    /// Adds a watcher.
    pub fn insert(&mut self, watcher: u64, topics: &[TopicFilter]) {
        for topic in topics {
            match topic {
                TopicFilter::Exact(topic) => {
                    self.exact.entry(topic.clone()).or_default().insert(watcher);
                }
                TopicFilter::Prefix(prefix) => {
                    let watchers = self.prefixes.entry(prefix.clone()).or_default();
                    if watchers.is_empty() {
                        *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                    }
                    watchers.insert(watcher);
                }
            }
        }
    }

    /// Removes a watcher that was added with these topics.
    pub fn remove(&mut self, watcher: u64, topics: &[TopicFilter]) {
        for topic in topics {
            match topic {
                TopicFilter::Exact(topic) => drop(remove(&mut self.exact, topic, watcher)),
                TopicFilter::Prefix(prefix) => {
                    let was_last = remove(&mut self.prefixes, prefix, watcher);
                    if was_last && let Some(count) = self.prefix_lengths.get_mut(&prefix.len()) {
                        *count -= 1;
                        if *count == 0 {
                            self.prefix_lengths.remove(&prefix.len());
                        }
                    }
                }
            }
        }
    }

    /// The watchers of a topic. One with several matching filters is returned several times.
    pub fn watchers_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = u64> + 'a {
        let lengths = self.prefix_lengths.keys().take_while(|length| **length <= topic.len());
        let prefixes = lengths.filter_map(|length| self.prefixes.get(topic.get(..*length)?));
        self.exact.get(topic).into_iter().chain(prefixes).flatten().copied()
    }
}

/// Removes a watcher from an entry, and the entry with its last watcher. Returns whether the entry
/// was removed.
fn remove(index: &mut BTreeMap<String, BTreeSet<u64>>, topic: &str, watcher: u64) -> bool {
    let Some(watchers) = index.get_mut(topic) else { return false };
    watchers.remove(&watcher);
    let was_last = watchers.is_empty();
    if was_last {
        index.remove(topic);
    }
    was_last
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filter() -> impl Strategy<Value = TopicFilter> {
        prop_oneof![
            "[ab\u{e9}]{0,3}".prop_map(TopicFilter::Exact),
            "[ab\u{e9}]{0,3}".prop_map(TopicFilter::Prefix),
        ]
    }

    proptest! {
        #[test]
        fn the_index_finds_exactly_the_watchers_whose_filters_match(
            watchers in proptest::collection::vec(proptest::collection::vec(filter(), 0..4), 1..8),
            removed in 0usize..8, topic in "[ab\u{e9}]{0,4}",
        ) {
            let mut index = TopicIndex::default();
            for (watcher, topics) in watchers.iter().enumerate() {
                index.insert(watcher as u64, topics);
            }
            if let Some(topics) = watchers.get(removed) {
                index.remove(removed as u64, topics);
            }
            let found: BTreeSet<_> = index.watchers_of(&topic).collect();
            let matches =
                |topics: &[TopicFilter]| topics.iter().any(|filter| filter.matches(&topic));
            let expected = watchers.iter().enumerate().filter(|(watcher, topics)| {
                *watcher != removed && matches(topics)
            });
            prop_assert_eq!(found, expected.map(|(watcher, _)| watcher as u64).collect());
            for (watcher, topics) in watchers.iter().enumerate() {
                index.remove(watcher as u64, topics);
            }
            prop_assert!(index.exact.is_empty() && index.prefixes.is_empty());
            prop_assert!(index.prefix_lengths.is_empty());
        }
    }
}
