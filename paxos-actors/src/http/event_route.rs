//! `GET /v1/events`: the events of any service, by their topics.

use actix_web::HttpResponse;
use actix_web::web::Data;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use paxos_core::internal::{ActorTable, EventJson, failure_in, json_of_event};
use paxos_core::{Encoding, Position, Slot, TopicFilter};
use paxos_net::internal::{check_topics, undecodable};
use paxos_net::{ClientError, Watched};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::IntoParams;

use super::arguments::Arguments;
use super::event_id::EventId;
use super::events::next_with_room;
use super::login::GenericCaller;
use super::versioned::with_field;
use super::{HttpCaller, HttpError, ServerEvent, Versioned};

pub(super) const PATH: &str = "/v1/events";

/// The types that a program has declared for its events, by the beginning of their topics.
#[derive(Clone, Default)]
pub(crate) struct EventTypes(Vec<(String, EventJson)>);

#[derive(Serialize)]
struct EventFields<'a> {
    topic: &'a str,
    slot: u64,
    /// The encoded content, if it has no JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
}

#[derive(Serialize)]
struct Lag {
    lagged: bool,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct EventSelection {
    /// Only events with this topic.
    topic: Option<String>,
    /// Only events with topics that begin with this text. With `topic`, both kinds.
    prefix: Option<String>,
    /// Begin after this slot, such as the `slot` of a read. Default: the last chosen one.
    after: Option<u64>,
}

impl EventTypes {
    /// The topics that an actor declares.
    pub(super) fn of(actor: Option<&ActorTable>) -> Self {
        let topics = actor.into_iter().flat_map(|actor| actor.topics);
        EventTypes(topics.map(|topic| (topic.prefix.to_owned(), topic.json)).collect())
    }

    pub(crate) fn add(&mut self, prefix: &str, json: EventJson) {
        self.0.push((prefix.to_owned(), json));
    }

    fn json_of(
        &self,
        position: Position,
        topic: &str,
        bytes: &[u8],
    ) -> Result<serde_json::Result<String>, ClientError> {
        let fields =
            |bytes| Versioned::of(EventFields { topic, slot: position.slot.0, bytes }).to_json();
        Ok(match self.content_of(topic, bytes)? {
            Some(content) => {
                content.and_then(|content| Ok(with_field(fields(None)?, "event", &content)))
            }
            None => fields(Some(BASE64_STANDARD.encode(bytes))),
        })
    }

    /// Only the self-describing encoding can be read without a type.
    fn content_of(
        &self,
        topic: &str,
        bytes: &[u8],
    ) -> Result<Option<serde_json::Result<String>>, ClientError> {
        let declared = self.0.iter().filter(|(prefix, _)| topic.starts_with(prefix));
        if let Some((_, json)) = declared.max_by_key(|(prefix, _)| prefix.len()) {
            return json(bytes).map(Some).map_err(|error| undecodable("an event", &error));
        }
        if let Some(why) = failure_in(bytes) {
            return Err(ClientError::ServiceFault(why.to_owned()));
        }
        let is_described = Encoding::of(bytes) == Encoding::SelfDescribing;
        Ok(is_described.then(|| json_of_event::<Value>(bytes).ok()).flatten())
    }
}

/// The events of the service, as server-sent events.
#[utoipa::path(
    get,
    path = "/v1/events",
    tag = "node",
    params(
        EventSelection,
        ("Last-Event-ID" = Option<String>, Header, nullable = false,
         description = "Continue after the event with this id, also at another node.")
    ),
    responses((status = 200, content_type = "text/event-stream"))
)]
pub(super) async fn events(
    _: GenericCaller,
    caller: HttpCaller,
    types: Data<EventTypes>,
    selection: Arguments<EventSelection>,
) -> Result<HttpResponse, HttpError> {
    let EventSelection { topic, prefix, after } = selection.into_inner();
    let prefix = prefix.or_else(|| topic.is_none().then(String::new));
    let topics = topic.map(TopicFilter::Exact).into_iter().chain(prefix.map(TopicFilter::Prefix));
    let topics: Vec<_> = topics.collect();
    check_topics(&topics).map_err(ClientError::Refused)?;
    let server = caller.server().clone();
    let client = caller.client().clone();
    let of_slot =
        after.map(|slot| EventId::new(&server, Position::start_of(Slot(slot.saturating_add(1)))));
    let requested = caller.last_event_id::<EventId>()?.or(of_slot);
    let (start, is_lagged) = match requested {
        Some(id) if id.is_in_log(&server).await? => (id.position, false),
        _ => (Position::start_of(client.read_index().await?), requested.is_some()),
    };
    caller.check_watch(topics.clone()).await?;
    let id = EventId::new(&server, start);
    let first = if is_lagged { lag(id) } else { ServerEvent::progress(id) };
    let watcher = client.watch(topics.clone(), start);
    caller.stream((Some(first), watcher), move |(first, mut watcher)| {
        let server = server.clone();
        let client = client.clone();
        let topics = topics.clone();
        let types = types.clone();
        async move {
            if let Some(first) = first {
                return Ok((first, (None, watcher)));
            }
            let watched = next_with_room(&mut watcher, &client, &topics, &server).await?;
            let id = EventId::new(&server, watcher.after());
            let event = match watched {
                Watched::Event { position, topic, event: bytes } => {
                    match types.json_of(position, &topic, &bytes) {
                        Ok(json) => ServerEvent::of_json(id, json),
                        Err(error) => ServerEvent::error_at(id, &error.into()),
                    }
                }
                Watched::Lagged { .. } => lag(id),
                Watched::Idle { .. } => ServerEvent::progress(id),
            };
            Ok((event, (None, watcher)))
        }
    })
}

fn lag(id: EventId) -> ServerEvent {
    ServerEvent::new(id, &Lag { lagged: true })
}
