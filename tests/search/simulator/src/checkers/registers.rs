//! Exact check that the history of a register with unique written values is linearizable (Gibbons &
//! Korach, *Testing Shared Memories*, 1997, section 4).
//!
//! The write and all reads of one value form a cluster, and clusters cannot interleave. Let f be
//! the first answer and s the last invocation of a cluster. If f < s, the register holds the value
//! from f to s. Otherwise all operations of the cluster can take place at one point in time between
//! s and f.

use std::collections::BTreeMap;

/// A completed or unknown operation on one register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call<A = Action> {
    /// The time of the call on one monotonic clock.
    pub invoked: u64,
    /// The time of the answer; `None` if there was none. Reads without an answer carry no
    /// information and must be left out.
    pub answered: Option<u64>,
    /// The operation and its result.
    pub action: A,
}

/// An operation and its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Wrote a unique value.
    Write(u64),
    /// Read this value; `None` before the first write.
    Read(Option<u64>),
}

#[derive(Clone, Copy)]
struct Cluster {
    /// The invocation of the write; `None` if there is no known write.
    written: Option<u64>,
    first_answer: u64,
    last_invoked: u64,
    read: bool,
}

/// Checks a history. Sound and complete. A write with an unknown outcome may have happened or not.
///
/// # Errors
/// A description of the first contradiction.
pub fn check(calls: &[Call]) -> Result<(), String> {
    let clusters = clusters(calls)?;
    let mut held: Vec<(u64, u64, Option<u64>)> = Vec::new();
    let mut momentary = Vec::new();
    for (value, cluster) in clusters {
        let Cluster { first_answer, last_invoked, .. } = cluster;
        if first_answer < last_invoked {
            held.push((first_answer, last_invoked, value));
        } else {
            momentary.push((last_invoked, first_answer, value));
        }
    }
    held.sort_unstable();
    for pair in held.windows(2) {
        let (_, until, one) = pair[0];
        let (from, _, other) = pair[1];
        if until > from {
            return Err(format!(
                "history: the register held {} until {until}, but {} from {from} on: stale or \
                 reordered",
                named(one),
                named(other)
            ));
        }
    }
    for (from, until, value) in momentary {
        let before = held.partition_point(|(start, _, _)| *start < from);
        if let Some((start, end, other)) = before.checked_sub(1).and_then(|at| held.get(at))
            && until < *end
        {
            return Err(format!(
                "history: the register held {} at some time from {from} to {until}, but {} \
                 from {start} to {end}: stale or reordered",
                named(value),
                named(*other)
            ));
        }
    }
    Ok(())
}

/// The cluster of each value; `None` is the initial value. Writes with an unknown outcome that no
/// call has read are left out.
fn clusters(calls: &[Call]) -> Result<BTreeMap<Option<u64>, Cluster>, String> {
    let nothing = Cluster { written: None, first_answer: u64::MAX, last_invoked: 0, read: false };
    let mut clusters: BTreeMap<Option<u64>, Cluster> = BTreeMap::new();
    for call in calls {
        let (value, read) = match call.action {
            Action::Write(value) => (Some(value), false),
            Action::Read(value) => (value, true),
        };
        let cluster = clusters.entry(value).or_insert(nothing);
        if !read && cluster.written.replace(call.invoked).is_some() {
            return Err(format!("history: {} was written twice", named(value)));
        }
        cluster.first_answer = cluster.first_answer.min(call.answered.unwrap_or(u64::MAX));
        cluster.last_invoked = cluster.last_invoked.max(call.invoked);
        cluster.read |= read;
    }
    if let Some(initial) = clusters.get_mut(&None) {
        initial.written = Some(0);
        initial.first_answer = 0;
    }
    for (value, cluster) in &clusters {
        let value = named(*value);
        match cluster.written {
            None => return Err(format!("history: {value} was read, but never written")),
            Some(written) if cluster.first_answer < written => {
                return Err(format!("history: {value} was read before it was written"));
            }
            Some(_) => {}
        }
    }
    clusters.retain(|_, cluster| cluster.read || cluster.first_answer < u64::MAX);
    Ok(clusters)
}

fn named(value: Option<u64>) -> String {
    value.map_or("nothing".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(invoked: u64, answered: u64, value: u64) -> Call {
        Call { invoked, answered: Some(answered), action: Action::Write(value) }
    }

    fn lost(invoked: u64, value: u64) -> Call {
        Call { invoked, answered: None, action: Action::Write(value) }
    }

    fn read(invoked: u64, answered: u64, value: Option<u64>) -> Call {
        Call { invoked, answered: Some(answered), action: Action::Read(value) }
    }

    #[test]
    fn good_histories_pass() {
        assert_eq!(check(&[read(1, 2, None), write(1, 9, 7), read(3, 4, Some(7))]), Ok(()));
        assert_eq!(check(&[lost(1, 7), write(2, 3, 8), read(4, 5, Some(7))]), Ok(()));
        assert_eq!(check(&[lost(1, 7), write(2, 3, 8), read(4, 5, Some(8))]), Ok(()));
    }

    #[test]
    fn a_stale_read_is_detected() {
        assert!(check(&[write(1, 2, 7), read(3, 4, None)]).is_err());
        assert!(check(&[write(1, 2, 7), write(3, 4, 8), read(5, 6, Some(7))]).is_err());
    }

    #[test]
    fn a_lost_write_is_detected() {
        let again = [write(1, 2, 7), read(3, 4, Some(7)), read(5, 6, None)];
        assert!(check(&again).is_err());
    }

    #[test]
    fn a_value_that_comes_back_is_detected() {
        let calls = [
            write(1, 9, 7),
            write(1, 9, 8),
            read(2, 3, Some(7)),
            read(4, 5, Some(8)),
            read(6, 7, Some(7)),
        ];
        assert!(check(&calls).is_err());
    }

    #[test]
    fn a_value_that_was_never_written_is_detected() {
        assert!(check(&[read(1, 2, Some(7))]).is_err());
        assert!(check(&[read(1, 2, Some(7)), write(3, 4, 7)]).is_err());
        assert!(check(&[write(1, 2, 7), write(3, 4, 7)]).is_err());
    }
}
