//! The responses that wait for one client, and the number of its requests in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};
use tokio::sync::Notify;

use crate::endpoint::state::counts::Counts;
use crate::endpoint::state::service::Replies;
use crate::wire::call_frames::EnvelopedResponse;
use crate::wire::codec::Codec;
use crate::wire::frame::{CLIENT_FRAME_MAX, NotQueued, RESULT_FRAME_MAX, SendQueue};
use crate::wire::protocol::{ClientResponse, ClientWelcome, NOTIFICATION_ID, Response};

/// The substitute for a smaller result would save no memory.
const POSTPONED_BYTES_MIN: usize = 256;

/// The state of a client connection.
pub(crate) struct ClientConnection {
    pub(crate) codec: Codec,
    pub(crate) send_queue: SendQueue,
    in_flight: AtomicUsize,
    overflow: Notify,
    /// The addresses that were last sent to the client.
    sent_addresses: Mutex<BTreeMap<NodeId, String>>,
}

impl ClientConnection {
    pub(crate) fn new(codec: Codec, send_queue: SendQueue) -> Self {
        ClientConnection {
            codec,
            send_queue,
            in_flight: AtomicUsize::new(0),
            overflow: Notify::new(),
            sent_addresses: Mutex::default(),
        }
    }

    /// The size of the responses that wait for the client, in bytes.
    pub(crate) fn queue_size(&self) -> usize {
        self.send_queue.size()
    }

    /// Closes the connection, because the client reads too slowly.
    pub(crate) fn close_as_slow(&self) {
        self.overflow.notify_one();
    }

    /// Returns when the connection must be closed because the client reads too slowly.
    pub(crate) async fn overflowed(&self) {
        self.overflow.notified().await;
    }

    /// Sends the first message.
    pub(crate) fn send_welcome(&self, welcome: ClientWelcome) -> Result<(), NotQueued> {
        self.sent_addresses.lock().clone_from(&welcome.addresses);
        self.send_queue.push(self.codec, &[welcome], CLIENT_FRAME_MAX)
    }

    /// Sends the addresses of the nodes if they differ from those sent last.
    pub(crate) fn send_addresses(&self, from: Slot, addresses: BTreeMap<NodeId, String>) {
        let mut sent_addresses = self.sent_addresses.lock();
        if *sent_addresses != addresses {
            sent_addresses.clone_from(&addresses);
            let response = Response::AddressesChanged { from, addresses };
            self.respond(&[ClientResponse { id: NOTIFICATION_ID, leader: None, response }]);
        }
    }

    /// The number of requests that the service has not answered yet.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Counts a request until the service answers it.
    pub(crate) fn request_started(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    /// The handle through which the service answers the client.
    pub(crate) fn replies(self: &Arc<Self>, counts: Arc<Counts>) -> Replies {
        let client = self.clone();
        Replies::to(move |mut responses| {
            client.requests_done(responses.len());
            for response in &mut responses {
                response.remove_replay_prefix();
            }
            responses.retain_mut(|response| !(response.is_large() && client.queue_large(response)));
            client.postpone_beyond_room(&mut responses);
            counts.add_busy(&responses);
            client.respond(&responses);
        })
    }

    /// Sends responses. If the queue is full, the connection is closed.
    pub(crate) fn respond(&self, responses: &[ClientResponse]) {
        let push = |responses: &[_]| self.send_queue.push(self.codec, responses, RESULT_FRAME_MAX);
        let queued = match push(responses) {
            Err(NotQueued::TooLarge) => responses.iter().try_for_each(|response| {
                match push(std::slice::from_ref(response)) {
                    Err(NotQueued::TooLarge) => push(&[response.too_large()]),
                    queued => queued,
                }
            }),
            queued => queued,
        };
        if queued.is_err() {
            self.overflow.notify_one();
        }
    }

    /// Like [`Self::replies`], for a call in a JSON frame.
    pub(crate) fn enveloped_replies(self: &Arc<Self>) -> Replies {
        let client = self.clone();
        Replies::to(move |responses| {
            client.requests_done(responses.len());
            for response in responses {
                client.respond_enveloped(response);
            }
        })
    }

    /// Like [`Self::respond`], for a call in a JSON frame.
    pub(crate) fn respond_enveloped(&self, response: ClientResponse) {
        let frame = EnvelopedResponse::from(response);
        if self.send_queue.push(self.codec, &[frame], CLIENT_FRAME_MAX).is_err() {
            self.overflow.notify_one();
        }
    }

    /// Queues a large response. Returns false if it, or its substitute, needs the ordinary queue.
    fn queue_large(&self, response: &mut ClientResponse) -> bool {
        let size = response.result_size();
        *response = match self.send_queue.push_large(self.codec, response, size, RESULT_FRAME_MAX) {
            Ok(_) => return true,
            // Other clients cannot block a result that fits into an ordinary frame.
            Err(NotQueued::Full) if size <= CLIENT_FRAME_MAX && self.send_queue.is_half_empty() => {
                return false;
            }
            Err(NotQueued::Full) => response.postponed(),
            Err(NotQueued::TooLarge) => response.too_large(),
        };
        false
    }

    /// A client with many calls in flight cannot foresee that all of their results are large. It
    /// repeats the postponed calls, whereas a full queue would end its connection.
    fn postpone_beyond_room(&self, responses: &mut [ClientResponse]) {
        let mut room = self.send_queue.room_for_results();
        for response in responses {
            let size = response.result_size();
            if room == 0 && size >= POSTPONED_BYTES_MIN {
                *response = response.postponed();
            }
            room = room.saturating_sub(size);
        }
    }

    fn requests_done(&self, count: usize) {
        let subtract = |in_flight: usize| Some(in_flight.saturating_sub(count));
        self.in_flight.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract).ok();
    }
}
