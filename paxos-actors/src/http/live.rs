//! `GET /v1/status`: the state of the whole cluster, once or as a stream.

use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::Data;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use paxos_net::Client;
use paxos_net::internal::{ClusterObserver, ClusterStatus, is_admin};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use utoipa::IntoParams;

use super::events::IfCutOff;
use super::login::NoUser;
use super::state::LiveStatus;
use super::{Arguments, HttpCaller, HttpError, ServerEvent, ServerState, answer};

/// The interval between two events of the stream.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Follow {
    /// Send the state up to four times per second, as server-sent events.
    #[serde(default)]
    #[param(required = false)]
    follow: bool,
}

/// The leader, the state of every node, and the latest leader changes.
#[utoipa::path(
    get,
    path = "/v1/status",
    tag = "node",
    params(Follow),
    responses((status = 200, body = ClusterStatus))
)]
pub(super) async fn status(
    _: NoUser,
    caller: HttpCaller,
    query: Arguments<Follow>,
) -> Result<HttpResponse, HttpError> {
    if !query.follow {
        let status = observer(caller.server(), caller.client()).observe().await;
        return Ok(answer(ClusterStatus { node: Some(caller.node().0), ..status }));
    }
    let events = unfold(subscribe(&caller), async |mut latest| {
        latest.changed().await.ok()?;
        let event = latest.borrow_and_update().clone().unwrap_or_else(ServerEvent::idle);
        Some((Ok(event), latest))
    });
    caller.send_events(events.boxed_local(), IfCutOff::Continue)
}

fn observer(server: &ServerState, client: &Client) -> ClusterObserver {
    let slowest = server.router.upkeep.slowest_link();
    ClusterObserver::new(client.clone()).with_round_trip(slowest.timeout())
}

/// Admins share one stream, and all other readers another one without the names of callers.
fn shared_stream(server: &ServerState, for_admins: bool) -> &LiveStatus {
    if for_admins { &server.live_for_admins } else { &server.live }
}

/// Receives the state of the cluster from now on.
fn subscribe(caller: &HttpCaller) -> watch::Receiver<Option<ServerEvent>> {
    let server = caller.server();
    let for_admins = is_admin(caller.identity());
    let live = shared_stream(server, for_admins);
    let mut is_observed = live.is_observed.lock();
    let mut latest = live.latest.subscribe();
    if *is_observed {
        latest.mark_changed();
    } else {
        *is_observed = true;
        let client = if for_admins { caller.client() } else { &server.client };
        actix_rt::spawn(observe(server.clone(), observer(server, client), for_admins));
    }
    latest
}

async fn observe(server: Data<ServerState>, mut observer: ClusterObserver, for_admins: bool) {
    let live = shared_stream(&server, for_admins);
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = ClusterStatus { node: Some(server.node.0), ..observer.observe().await };
        // A reader that reconnects needs only the next event, so the id has no meaning.
        let event = ServerEvent::new(0, &status);
        let mut is_observed = live.is_observed.lock();
        if live.latest.receiver_count() == 0 {
            *is_observed = false;
            live.latest.send_replace(None);
            return;
        }
        live.latest.send_replace(Some(event));
    }
}
