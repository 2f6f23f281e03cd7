//! The median of many values, without a copy of them.

const BUCKETS: usize = 1024;

/// The lower median. Each pass over the values narrows its range to one of 1024 buckets.
pub(crate) fn median(values: impl Iterator<Item = i64> + Clone) -> Option<i64> {
    let (count, mut low, mut high) =
        values.clone().fold((0_usize, i64::MAX, i64::MIN), |(count, low, high), value| {
            (count + 1, low.min(value), high.max(value))
        });
    let mut rank = count.checked_sub(1)? / 2;
    while low < high {
        let width = high.abs_diff(low) / BUCKETS as u64 + 1;
        let mut counts = [0; BUCKETS];
        for value in values.clone().filter(|value| (low..=high).contains(value)) {
            counts[(value.abs_diff(low) / width) as usize] += 1;
        }
        for count in counts {
            if rank < count {
                break;
            }
            rank -= count;
            low = low.saturating_add_unsigned(width);
        }
        high = high.min(low.saturating_add_unsigned(width - 1));
    }
    Some(low)
}
