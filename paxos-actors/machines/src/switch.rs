//! The simulated network. It delivers datagrams in virtual time. The seed decides which of them are
//! lost, delayed or duplicated.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_core::{NodeId, Random};
use paxos_net::internal::Sockets;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustc_hash::FxHasher;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::link::{DirectedLink, LinkBytes, LinkProfile, Undelivered};
use crate::trace::Trace;

/// The receive buffer of a socket in datagrams. Further datagrams are lost, as in a kernel.
const INBOX_MAX: usize = 4096;

/// The first port for sockets that request no specific port.
const PORTS_FROM: u16 = 50_000;

/// The conditions of all links. They add to the [`LinkProfile`] of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The minimum delay on a link without a profile, in whole milliseconds. At least 1 ms.
    pub delay: Duration,
    /// The maximum additional random delay.
    pub jitter: Duration,
    /// Lost datagrams per thousand.
    pub loss: u64,
    /// Duplicated datagrams per thousand.
    pub duplication: u64,
    /// Datagrams per thousand that are delayed by up to 100 ms, so that others overtake them.
    pub reordering: u64,
}

impl Default for Conditions {
    /// A delay of 1 ms, and no faults.
    fn default() -> Self {
        let delay = Duration::from_millis(1);
        Conditions { delay, jitter: Duration::ZERO, loss: 0, duplication: 0, reordering: 0 }
    }
}

/// The number of datagrams, by their treatment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Traffic {
    /// All sent datagrams.
    pub sent: u64,
    /// Randomly lost.
    pub lost: u64,
    /// Duplicated.
    pub duplicated: u64,
    /// Delayed, so that others overtake them.
    pub reordered: u64,
    /// Lost because their link was cut.
    pub cut: u64,
    /// Dropped because the queue of their link was full.
    pub overflowed: u64,
}

/// The network. Clones share it.
#[derive(Clone)]
pub struct Switch {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    new_datagram: Notify,
    /// Each running probe of a port holds a clone.
    probes: Arc<()>,
    trace: Trace,
}

struct State {
    seed: u64,
    conditions: Conditions,
    links: BTreeMap<(IpAddr, IpAddr), DirectedLink>,
    /// Suspended hosts, and when they resume.
    paused: BTreeMap<IpAddr, Instant>,
    cut_links: BTreeSet<(IpAddr, IpAddr)>,
    sockets: BTreeMap<SocketAddr, Weak<Socket>>,
    in_flight: BTreeMap<(Instant, u64), Datagram>,
    number: u64,
    port: u16,
    traffic: Traffic,
}

struct Datagram {
    /// When the datagram was sent, or when its suspended sender resumes.
    leaves: Instant,
    from: SocketAddr,
    to: SocketAddr,
    bytes: Bytes,
}

impl Switch {
    /// An empty network. Must be called within a runtime. It works until the runtime ends.
    pub fn new(seed: u64, trace: Trace) -> Self {
        let state = State {
            seed,
            conditions: Conditions::default(),
            links: BTreeMap::new(),
            paused: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            sockets: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            number: 0,
            port: PORTS_FROM,
            traffic: Traffic::default(),
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            new_datagram: Notify::new(),
            probes: Arc::default(),
            trace,
        });
        tokio::spawn(deliver(shared.clone()));
        Switch { shared }
    }

    /// The number of ports that hosts are probing now.
    pub fn probed_ports(&self) -> usize {
        Arc::strong_count(&self.shared.probes) - 1
    }

    /// Connects a host. An earlier host with this address must be disconnected.
    pub fn host(&self, address: IpAddr) -> Host {
        Host { switch: self.clone(), address, connected: Arc::new(AtomicBool::new(true)) }
    }

    /// Sets the network conditions.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.state().conditions = conditions;
    }

    /// Sets the profile of both directions between two hosts, for all further datagrams.
    pub fn set_link(&self, one: IpAddr, other: IpAddr, profile: LinkProfile) {
        for direction in [(one, other), (other, one)] {
            self.state().links.entry(direction).or_default().profile = Some(profile);
        }
    }

    /// The bytes that one host has sent to another so far.
    pub fn bytes(&self, from: IpAddr, to: IpAddr) -> LinkBytes {
        self.state().links.get(&(from, to)).map(|link| link.bytes).unwrap_or_default()
    }

    /// Drops all datagrams from one host to another. The opposite direction still works.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.state().cut_links.insert((from, to));
    }

    /// Ends a cut.
    pub fn reconnect(&self, from: IpAddr, to: IpAddr) {
        self.state().cut_links.remove(&(from, to));
    }

    /// Delays all datagrams from and to a host until the given time.
    pub fn pause(&self, host: IpAddr, until: Instant) {
        let mut state = self.state();
        let paused = state.paused.entry(host).or_insert(until);
        *paused = until.max(*paused);
    }

    /// Ends all cuts and restores the default conditions. The profiles of links remain.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cut_links.clear();
        state.conditions = Conditions::default();
    }

    /// The number of datagrams so far.
    pub fn traffic(&self) -> Traffic {
        self.state().traffic
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let now = self.shared.trace.elapsed();
        let mut state = self.state();
        let state = &mut *state;
        state.traffic.sent += 1;
        let copies = state.delays(from.ip(), to.ip(), now, bytes.len() as u64);
        let text = || format!("{from} -> {to}: {} bytes, {copies:?}", bytes.len());
        self.shared.trace.datagram(&(from, to, bytes.len(), plain_part(bytes), &copies), text);
        if copies.is_empty() {
            return;
        }
        let bytes = Bytes::copy_from_slice(bytes);
        let leaves = state.resumes_at(from.ip(), Instant::now());
        for delay in copies {
            state.number += 1;
            let datagram = Datagram { leaves, from, to, bytes: bytes.clone() };
            state.in_flight.insert((leaves + delay, state.number), datagram);
        }
        self.shared.new_datagram.notify_one();
    }
}

impl State {
    /// The delay of each copy of a datagram. Empty if the datagram is lost. Without a profile, the
    /// result depends only on seed, link and time, and not on earlier traffic. Thus a datagram that
    /// is sent at the same time in two runs is treated alike.
    fn delays(&mut self, from: IpAddr, to: IpAddr, now: Duration, bytes: u64) -> Vec<Duration> {
        let link = self.links.entry((from, to)).or_default();
        let mut hasher = FxHasher::default();
        (self.seed, from, to).hash(&mut hasher);
        let link_seed = hasher.finish();
        (now.as_micros() as u64, link.count(now, bytes)).hash(&mut hasher);
        let mut random = Random::new(hasher.finish());
        if self.cut_links.contains(&(from, to)) {
            self.traffic.cut += 1;
            return Vec::new();
        }
        let Conditions { delay, jitter, loss, duplication, reordering } = self.conditions.clone();
        if random.below(1000) < loss {
            self.traffic.lost += 1;
            return Vec::new();
        }
        let delay = match link.carry(now, bytes, link_seed, &mut random) {
            Ok(of_profile) => of_profile.unwrap_or(delay.max(Duration::from_millis(1))),
            Err(why) => {
                match why {
                    Undelivered::Lost => self.traffic.lost += 1,
                    Undelivered::QueueFull => self.traffic.overflowed += 1,
                }
                return Vec::new();
            }
        };
        link.bytes.carried += bytes;
        let duplicated = random.below(1000) < duplication;
        self.traffic.duplicated += u64::from(duplicated);
        let mut delay_of_copy = || {
            let reordered = random.below(1000) < reordering;
            self.traffic.reordered += u64::from(reordered);
            let extra_millis = random.below(jitter.as_millis() as u64 + 1)
                + if reordered { random.below(100) } else { 0 };
            delay + Duration::from_millis(extra_millis)
        };
        if duplicated { vec![delay_of_copy(), delay_of_copy()] } else { vec![delay_of_copy()] }
    }

    /// When a suspended host resumes. `now` if it is not suspended.
    fn resumes_at(&self, host: IpAddr, now: Instant) -> Instant {
        self.paused.get(&host).map_or(now, |until| now.max(*until))
    }

    /// Removes and returns the datagrams that arrive now, and the arrival time of the next one.
    fn due(&mut self, now: Instant) -> (Vec<Datagram>, Option<Instant>) {
        let later = self.in_flight.split_off(&(now, u64::MAX));
        let mut due = Vec::new();
        for ((_, number), datagram) in std::mem::replace(&mut self.in_flight, later) {
            match self.resumes_at(datagram.to.ip(), now) {
                resumes_at if resumes_at > now => {
                    self.in_flight.insert((resumes_at, number), datagram);
                }
                _ => due.push(datagram),
            }
        }
        (due, self.in_flight.keys().next().map(|(at, _)| *at))
    }
}

/// The bytes that a receiver reads without a key: those of a retry packet (RFC 9000, section
/// 17.2.5). All others are encrypted with keys that differ in each run.
fn plain_part(datagram: &[u8]) -> &[u8] {
    const RETRY_BITS: u8 = 0xb0;
    let is_retry = datagram.first().is_some_and(|first| first & RETRY_BITS == RETRY_BITS);
    if is_retry { datagram } else { &[] }
}

/// Delivers datagrams at their arrival time.
async fn deliver(shared: Arc<Shared>) {
    loop {
        let (due, next) = shared.state.lock().due(Instant::now());
        for datagram in due {
            let socket = shared.state.lock().sockets.get(&datagram.to).and_then(Weak::upgrade);
            if let Some(socket) = socket {
                socket.take(datagram);
            }
        }
        let new_datagram = shared.new_datagram.notified();
        match next {
            None => new_datagram.await,
            Some(at) => tokio::select! {
                biased;
                () = new_datagram => {}
                () = sleep_until(at) => {}
            },
        }
    }
}

/// A host on the network.
#[derive(Clone)]
pub struct Host {
    switch: Switch,
    address: IpAddr,
    connected: Arc<AtomicBool>,
}

impl Host {
    /// Disconnects the host immediately. Its programs can no longer send or receive anything, and
    /// its address can be used again.
    pub fn disconnect(&self) {
        self.connected.store(false, Ordering::Relaxed);
        let mut state = self.switch.state();
        state.sockets.retain(|address, _| address.ip() != self.address);
        state.paused.remove(&self.address);
        let now = Instant::now();
        let address = self.address;
        state.in_flight.retain(|_, sent| sent.from.ip() != address || sent.leaves <= now);
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {}", self.address)
    }
}

// Excluded: reports of closed ports. The switch carries only UDP, so nodes notice every failure by
// its silence.
impl Sockets for Host {
    fn open(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let mut state = self.switch.state();
        let port = match address.port() {
            0 => {
                state.port += 1;
                state.port
            }
            port => port,
        };
        let address = SocketAddr::new(self.address, port);
        if state.sockets.get(&address).is_some_and(|socket| socket.strong_count() > 0) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let socket = Arc::new(Socket { host: self.clone(), address, inbox: Mutex::default() });
        if self.connected.load(Ordering::Relaxed) {
            state.sockets.insert(address, Arc::downgrade(&socket));
        }
        Ok(socket)
    }

    fn closed_port(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let probe = self.switch.shared.probes.clone();
        Box::pin(async move {
            let _running = probe;
            std::future::pending().await
        })
    }
}

/// A simulated UDP socket.
struct Socket {
    host: Host,
    address: SocketAddr,
    inbox: Mutex<Inbox>,
}

#[derive(Default)]
struct Inbox {
    datagrams: VecDeque<Datagram>,
    reader: Option<Waker>,
}

impl Socket {
    fn take(&self, datagram: Datagram) {
        let mut inbox = self.inbox.lock();
        if inbox.datagrams.len() < INBOX_MAX {
            inbox.datagrams.push_back(datagram);
        }
        if let Some(reader) = inbox.reader.take() {
            reader.wake();
        }
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "socket {}", self.address)
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.host.connected.load(Ordering::Relaxed) {
            let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
            for datagram in transmit.contents.chunks(size) {
                self.host.switch.send(self.address, transmit.destination, datagram);
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut inbox = self.inbox.lock();
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(meta) {
            let Some(Datagram { from, bytes, .. }) = inbox.datagrams.pop_front() else { break };
            let len = bytes.len().min(buffer.len());
            buffer[..len].copy_from_slice(&bytes[..len]);
            let dst_ip = Some(self.address.ip());
            *meta = RecvMeta { addr: from, len, stride: len, ecn: None, dst_ip };
            count += 1;
        }
        if count == 0 {
            inbox.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

/// Sending never blocks.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The address of a node.
pub fn address_of(node: NodeId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, node.0 as u8))
}

/// The address of a second host of a node.
pub(crate) fn address_of_spare(node: NodeId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 2, node.0 as u8))
}

/// The address of a client.
pub fn address_of_client(number: u64) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, number as u8))
}
