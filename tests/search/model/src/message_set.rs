//! A set of messages, with one bit for each of their numbers.

use std::iter::successors;
use std::ops::BitOrAssign;

/// It holds numbers below 256.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MessageSet([u64; 4]);

impl MessageSet {
    pub(super) fn numbers(self) -> impl Iterator<Item = u32> {
        (0..).zip(self.0).flat_map(|(index, word)| {
            let rests = successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|rest| *rest != 0).map(move |rest| 64 * index + rest.trailing_zeros())
        })
    }
}

impl FromIterator<u32> for MessageSet {
    fn from_iter<I: IntoIterator<Item = u32>>(numbers: I) -> Self {
        let mut set = MessageSet::default();
        numbers.into_iter().for_each(|number| set.0[number as usize / 64] |= 1 << (number % 64));
        set
    }
}

impl BitOrAssign for MessageSet {
    fn bitor_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own |= other);
    }
}
