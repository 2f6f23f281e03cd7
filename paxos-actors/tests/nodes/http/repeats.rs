//! Seeded repeats of a route that may send no command, with races, outages and a full table of
//! keys. No answer may contradict the state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use actix_rt::task::JoinHandle;
use actix_web::web::{Query, post};
use futures_util::future::join_all;
use parking_lot::Mutex;
use paxos_actors::client::{ClientError, ReadLevel};
use paxos_actors::http::{HttpCallerOf, HttpError, Routes};
use paxos_actors::service::{IdempotencyKey, Rejection};
use paxos_core::{KeyLimitsChange, Random};
use serde::Deserialize;
use tokio::sync::oneshot;

use super::decisions::{BoxOffice, FORBIDDEN_SEAT, OfficeQuery};
use super::send_raw;
use crate::support::{Cluster, until};

const NODES: [u64; 3] = [1, 2, 3];
const ORDERS_PER_ROUND: usize = 24;
const TABLE_BYTES: u64 = 64 << 10;

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/book", post().to(book));
    },
    ..Routes::NONE
};

/// The attempts that have not reached their pause yet, by the header `X-Attempt`.
static PAUSES: Mutex<BTreeMap<String, Pause>> = Mutex::new(BTreeMap::new());

/// A request for adjacent seats, which no other order wants.
#[derive(Clone, Copy, Debug, Deserialize)]
struct Order {
    first: u64,
    count: u64,
    read: ReadLevel,
    /// Whether a held seat is an error, or ends the order with a success.
    needs_all: bool,
    /// Whether the last command is one that the service denies.
    ends_denied: bool,
}

/// Stops an attempt after the lookup of the first reads, and before it reads this seat.
struct Pause {
    seat: u64,
    reached: oneshot::Sender<()>,
    resumed: oneshot::Receiver<()>,
}

/// An attempt that waits at its pause, unless it has ended before.
struct PausedAttempt {
    resume: oneshot::Sender<()>,
    answer: JoinHandle<Answer>,
}

/// The status and the body.
type Answer = (u16, String);

/// What happens while the first attempts of a round pause.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Nothing,
    Failover,
    NoQuorum,
    FullTable,
}

struct Run {
    seed: u64,
    random: Random,
    cluster: Cluster,
    servers: BTreeMap<u64, SocketAddr>,
    next_seat: u64,
    /// The seats that orders find held by someone else.
    taken: BTreeSet<u64>,
    /// The number of keys that only fill the table.
    fillers: u64,
    /// The statuses and codes of all answers.
    seen: BTreeSet<(u16, String)>,
}

impl Order {
    fn seats(&self) -> Range<u64> {
        self.first..self.first + self.count
    }

    fn send(&self, server: SocketAddr, attempt: &str) -> JoinHandle<Answer> {
        let Order { first, count, read, needs_all, ends_denied } = self;
        let read = format!("{read:?}").to_lowercase();
        let request = format!(
            "POST /book?first={first}&count={count}&read={read}&needs_all={needs_all}&\
             ends_denied={ends_denied} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Length: 0\r\nIdempotency-Key: {first}\r\nX-Attempt: {attempt}\r\n\r\n"
        );
        actix_rt::spawn(send_raw(server, request))
    }

    async fn send_until(&self, server: SocketAddr, seat: u64) -> PausedAttempt {
        static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
        let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed).to_string();
        let (reached, has_reached) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        PAUSES.lock().insert(attempt.clone(), Pause { seat, reached, resumed });
        let sent = self.send(server, &attempt);
        let answer = actix_rt::spawn(async move {
            let answer = sent.await.unwrap();
            PAUSES.lock().remove(&attempt);
            answer
        });
        has_reached.await.ok();
        PausedAttempt { resume, answer }
    }
}

impl Run {
    async fn start(seed: u64) -> Self {
        let mut run = Run {
            seed,
            random: Random::new(seed),
            cluster: Cluster::init::<BoxOffice>(NODES.len()),
            servers: BTreeMap::new(),
            next_seat: 10,
            taken: BTreeSet::new(),
            fillers: 0,
            seen: BTreeSet::new(),
        };
        run.start_stopped_nodes().await;
        let mut change = KeyLimitsChange::default();
        change.bytes = Some(TABLE_BYTES);
        until("the table is small", async || run.cluster.admin.limit_keys(change).await.is_ok())
            .await;
        run
    }

    /// Each order has an attempt that pauses during the fault. Another attempt may overtake it
    /// before the fault, one races it afterwards, and the last one finds a healthy cluster.
    async fn round(&mut self, fault: Fault) {
        let mut orders = Vec::new();
        let mut paused = Vec::new();
        for _ in 0..ORDERS_PER_ROUND {
            let order = self.new_order().await;
            let seat = order.first + self.random.below(order.count);
            paused.push(order.send_until(self.any_server(), seat).await);
            orders.push(order);
        }
        let overtaken: Vec<_> = orders.iter().filter(|_| self.chance(2)).copied().collect();
        self.repeat(&overtaken).await;

        let before = self.booked_by_each(&orders).await;
        self.inject(fault).await;
        let mut attempts = Vec::new();
        for (order, PausedAttempt { resume, answer }) in orders.iter().zip(paused) {
            attempts.push([answer, order.send(self.any_server(), "")]);
            drop(resume);
        }
        let answers = join_all(attempts.into_iter().map(join_all)).await;
        self.start_stopped_nodes().await;
        for ((order, before), answers) in orders.iter().zip(before).zip(answers) {
            for answer in answers {
                self.check(order, before, answer.unwrap()).await;
            }
        }
        self.repeat(&orders).await;
    }

    async fn new_order(&mut self) -> Order {
        let order = Order {
            first: self.next_seat,
            count: 1 + self.random.below(3),
            read: if self.chance(4) { ReadLevel::Stale } else { ReadLevel::Linearizable },
            needs_all: self.chance(2),
            ends_denied: self.chance(4),
        };
        self.next_seat += order.count;
        if self.chance(4) {
            let seat = order.first + self.random.below(order.count);
            self.cluster.run::<BoxOffice>(1, (seat, 0)).await;
            self.taken.insert(seat);
        }
        order
    }

    async fn repeat(&mut self, orders: &[Order]) {
        let before = self.booked_by_each(orders).await;
        let attempts: Vec<_> =
            orders.iter().map(|order| order.send(self.any_server(), "")).collect();
        for ((order, before), answer) in orders.iter().zip(before).zip(join_all(attempts).await) {
            self.check(order, before, answer.unwrap()).await;
        }
    }

    /// An answer must admit the seats that its order had booked `before` it, and invent none.
    async fn check(&mut self, order: &Order, before: u64, (status, body): Answer) {
        let after = self.booked(order).await;
        let error: serde_json::Value = body.parse().unwrap_or_default();
        let code = error["code"].as_str().unwrap_or_default();
        let stated = error["error"].as_str().unwrap_or(&body).strip_prefix("booked ");
        let is_true = match (status, code, stated) {
            (_, _, Some(stated)) => (before..=after).contains(&stated.parse().unwrap()),
            (422 | 504, "partly_applied", _) | (422, "repeat_differs", _) => after > 0,
            (0 | 504, _, _) | (429 | 503, "outcome_unknown", _) => true,
            // Every other error means that the request had no effect.
            _ => before == 0,
        };
        let seed = self.seed;
        assert!(is_true, "seed {seed}: {order:?} has {before} to {after} seats: {status} {body}");
        self.seen.insert((status, code.to_owned()));
    }

    async fn booked_by_each(&self, orders: &[Order]) -> Vec<u64> {
        join_all(orders.iter().map(|order| self.booked(order))).await
    }

    async fn booked(&self, order: &Order) -> u64 {
        let mut booked = 0;
        for seat in order.seats().filter(|seat| !self.taken.contains(seat)) {
            booked += self.cluster.query::<BoxOffice>(1, OfficeQuery::IsHeld(seat)).await;
        }
        booked
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Nothing => {}
            Fault::Failover => self.stop(self.cluster.leader().await).await,
            Fault::NoQuorum => {
                let survivor = self.random.pick(NODES).unwrap();
                for node in NODES.into_iter().filter(|node| *node != survivor) {
                    self.stop(node).await;
                }
            }
            Fault::FullTable => while self.add_keys(200).await {},
        }
    }

    /// Returns whether the table had room for all of them.
    async fn add_keys(&mut self, count: u64) -> bool {
        let client = self.cluster.embedded(1).with_identity("http");
        let add = |number| {
            let key = IdempotencyKey::new(&format!("filler {number}"), b"");
            client.execute_once_as::<BoxOffice>(key, &(1, 0))
        };
        let results = join_all((self.fillers..self.fillers + count).map(add)).await;
        self.fillers += count;
        !results.contains(&Err(ClientError::Rejected(Rejection::TooManyKeys)))
    }

    async fn stop(&mut self, node: u64) {
        self.servers.remove(&node);
        self.cluster.stop(node).await;
    }

    async fn start_stopped_nodes(&mut self) {
        for node in NODES {
            if !self.servers.contains_key(&node) {
                let server = self.cluster.serve::<BoxOffice>(node, ROUTES).await;
                self.servers.insert(node, server);
            }
        }
    }

    fn any_server(&mut self) -> SocketAddr {
        *self.random.pick(self.servers.values()).unwrap()
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.random.below(one_in) == 0
    }
}

/// Holds the seats of an order, up to the first one that is held already.
async fn book(
    caller: HttpCallerOf<BoxOffice>,
    order: Query<Order>,
    request: actix_web::HttpRequest,
) -> Result<String, HttpError> {
    let attempt = request.headers().get("X-Attempt").unwrap().to_str().unwrap();
    let mut pause = PAUSES.lock().remove(attempt);
    for (booked, seat) in order.seats().enumerate() {
        caller.read(&OfficeQuery::Price, order.read).await?;
        if let Some(Pause { reached, resumed, .. }) = pause.take_if(|pause| pause.seat == seat) {
            drop(reached);
            resumed.await.ok();
        }
        if caller.read(&OfficeQuery::IsHeld(seat), order.read).await?.answer == 1 {
            let answer = format!("booked {booked}");
            return if order.needs_all { Err(HttpError::invalid(answer)) } else { Ok(answer) };
        }
        if !caller.execute(&(seat, 0)).await? {
            return Ok(format!("booked {booked}"));
        }
    }
    if order.ends_denied {
        caller.execute(&(FORBIDDEN_SEAT, 0)).await?;
    }
    Ok(format!("booked {}", order.count))
}

/// Returns the statuses and codes of the answers.
async fn run_seed(seed: u64) -> BTreeSet<(u16, String)> {
    let mut run = Run::start(seed).await;
    let mut outages = [Fault::Failover, Fault::NoQuorum];
    if run.chance(2) {
        outages.reverse();
    }
    // A round without a fault comes first, while the table has room for all reads.
    run.round(Fault::Nothing).await;
    run.round(outages[0]).await;
    // These keys take over a quarter of a share, so the table stores no further reads.
    run.add_keys(400).await;
    run.round(outages[1]).await;
    run.round(Fault::FullTable).await;
    run.cluster.stop_all().await;
    run.seen
}

#[actix_rt::test]
async fn no_answer_to_a_repeat_contradicts_the_state() {
    let seen = run_seed(1).await;
    for (status, code) in [
        (200, ""),
        (400, ""),
        (422, "repeat_differs"),
        (422, "partly_applied"),
        (429, "outcome_unknown"),
        (503, "outcome_unknown"),
        (504, "partly_applied"),
    ] {
        assert!(seen.contains(&(status, code.to_owned())), "no {status} {code} in {seen:?}");
    }
}

#[actix_rt::test]
#[ignore = "each seed waits for the timeouts of an outage"]
async fn no_answer_contradicts_the_state_with_further_seeds() {
    for seed in 2..10 {
        run_seed(seed).await;
    }
}
