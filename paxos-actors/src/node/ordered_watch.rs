//! A value that many tasks watch. A change wakes them in the order of their subscriptions.
//!
//! A `watch` channel of tokio wakes its receivers in a random order, which no seed controls. So
//! each subscriber gets a channel of its own.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;

/// The first channel belongs to the [`WatchedValue`]. Each other one had a receiver at the latest
/// subscription.
type Channels<T> = Mutex<Vec<watch::Sender<T>>>;

/// Changes the value. All channels close when the last clone is dropped.
#[derive(Clone)]
pub(super) struct ValueWriter<T>(Arc<Channels<T>>);

/// The source of subscriptions. It does not keep the channels open.
pub(super) struct WatchedValue<T> {
    channels: Weak<Channels<T>>,
    first: watch::Receiver<T>,
}

/// Both ends of a new value.
pub(super) fn new<T>(value: T) -> (ValueWriter<T>, WatchedValue<T>) {
    let (sender, first) = watch::channel(value);
    let writer = ValueWriter(Arc::new(Mutex::new(vec![sender])));
    let channels = Arc::downgrade(&writer.0);
    (writer, WatchedValue { channels, first })
}

impl<T: Clone> ValueWriter<T> {
    /// Replaces the value, if `replaces` accepts the present one. Only one task may call this.
    pub(super) fn set_if(&self, value: T, replaces: impl FnOnce(&T) -> bool) {
        let others = {
            let channels = self.0.lock();
            if !replaces(&channels[0].borrow()) {
                return;
            }
            channels[0].send_replace(value.clone());
            channels[1..].to_vec()
        };
        // Without the lock, because a thread may subscribe while it borrows from a receiver.
        for channel in others {
            channel.send_replace(value.clone());
        }
    }
}

impl<T: Clone> WatchedValue<T> {
    /// A receiver that has seen the present value.
    pub(super) fn subscribe(&self) -> watch::Receiver<T> {
        let Some(channels) = self.channels.upgrade() else {
            let mut closed = self.first.clone();
            closed.mark_unchanged();
            return closed;
        };
        let mut channels = channels.lock();
        channels.retain(|channel| !channel.is_closed());
        let (sender, receiver) = watch::channel(self.first.borrow().clone());
        channels.push(sender);
        receiver
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn a_change_and_the_end_wake_subscribers_in_their_order() {
        let (writer, value) = new(0);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        for number in 0..20 {
            let mut receiver = value.subscribe();
            let woken = woken.clone();
            tasks.spawn(async move {
                while receiver.changed().await.is_ok() {
                    woken.lock().push(number);
                }
                woken.lock().push(20 + number);
            });
        }
        yield_now().await;
        writer.set_if(1, |_| true);
        yield_now().await;
        drop(writer);
        tasks.join_all().await;
        assert_eq!(*woken.lock(), (0..40).collect::<Vec<_>>());
    }

    #[test]
    fn dropped_receivers_are_forgotten_and_a_late_one_sees_the_last_value() {
        let (writer, value) = new(0);
        (0..10).for_each(|_| drop(value.subscribe()));
        let receiver = value.subscribe();
        assert_eq!(writer.0.lock().len(), 2);
        writer.set_if(1, |present| *present == 0);
        writer.set_if(2, |present| *present == 0);
        drop(writer);
        let late = value.subscribe();
        assert_eq!((*receiver.borrow(), *late.borrow()), (1, 1));
        assert!(late.has_changed().is_err());
    }
}
