//! Streams of server-sent events.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::slice::from_ref;
use std::time::Duration;

use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, web};
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::{LocalBoxStream, iter, try_unfold, unfold};
use paxos_core::{Position, TopicFilter};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError, Read, Watched, Watcher};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::access::{CertifiedClient, SentToken};
use super::connections::HttpConnection;
use super::event_id::EventId;
use super::login::HttpUser;
use super::response_headers::CLUSTER_ID;
use super::result_memory::{ResultChunks, SMALL_MAX};
use super::{HttpCaller, HttpError, ServerEvent, ServerState, Versioned};

/// A stream checks its credentials at this interval.
const LOGIN_INTERVAL: Duration = Duration::from_secs(1);

/// A quiet stream sends a comment after this time, so that its client can notice a paused node.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// As JSON, a list of bytes takes up to this many times its size.
const JSON_GROWTH: usize = 4;

/// The watch behind the stream of a request. The handler cannot wait for its check.
struct UncheckedWatch(Client, Vec<TopicFilter>);

/// What a stream does if its node is cut off.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfCutOff {
    /// It ends, so that the client moves to a node that learns of new events.
    End,
    Continue,
}

impl HttpCaller {
    /// Lets a handler answer 403 before its [stream](Self::stream) begins. Without it, a denied
    /// watch ends the stream with an `error` event.
    ///
    /// # Errors
    /// If the service denies the caller these topics, or if they exceed the limits of a watch.
    pub async fn check_watch(&self, topics: Vec<TopicFilter>) -> Result<(), HttpError> {
        UncheckedWatch(self.client().clone(), topics).check().await
    }

    /// Answers with a stream of events. `next` waits for the next one. The stream ends with an
    /// `error` event if `next` fails, if the node stops or is cut off, or if the credentials of the
    /// caller are revoked.
    ///
    /// # Errors
    /// If too many streams are open.
    pub fn stream<T: 'static, F>(
        &self,
        state: T,
        next: impl Fn(T) -> F + 'static,
    ) -> Result<HttpResponse, HttpError>
    where
        F: Future<Output = Result<(ServerEvent, T), ClientError>> + 'static,
    {
        let events = try_unfold(state, move |state| {
            let next = next(state);
            async { Ok(Some(next.await?)) }
        });
        self.send_events(events.boxed_local(), IfCutOff::End)
    }

    /// Streams a value of the state: as `current` reads it, and after every event on `topic`, as
    /// `changed` derives it from the event. A client that reconnects to any node receives each
    /// later change once. If the node no longer stores the missed events, or the id is from another
    /// history, the stream continues with the current value, and adds `"lagged":true` to it.
    ///
    /// # Errors
    /// If too many streams are open, or if the `Last-Event-ID` header is invalid.
    pub fn follow<V: Serialize + 'static, E: DeserializeOwned>(
        &self,
        topic: TopicFilter,
        current: impl AsyncFn(&Client) -> Result<Read<V>, ClientError> + 'static,
        changed: impl Fn(E) -> V + 'static,
    ) -> Result<HttpResponse, HttpError> {
        let client = self.client().clone();
        let after = self.last_event_id::<EventId>()?;
        self.request.extensions_mut().insert(UncheckedWatch(client.clone(), vec![topic.clone()]));
        let watcher = after.map(|id| client.watch(vec![topic.clone()], id.position));
        let unchecked = Cell::new(after);
        let server = self.server.clone();
        let next = Rc::new(async move |watcher: &mut Option<Watcher>| {
            let id = |position| EventId::new(&server, position);
            let can_continue = match unchecked.take() {
                Some(after) => after.is_in_log(&server).await?,
                None => true,
            };
            if can_continue && let Some(watcher) = watcher {
                let encoded = next_with_room(watcher, &client, from_ref(&topic), &server).await?;
                let watched = match encoded.decode() {
                    // No node can deliver this event, so a client must be able to pass it.
                    Err(fault @ ClientError::ServiceFault(_)) => {
                        return Ok(ServerEvent::error_at(id(watcher.after()), &fault.into()));
                    }
                    watched => watched?,
                };
                match watched {
                    Watched::Event { position, event, .. } => {
                        return Ok(ServerEvent::new(id(position), &changed(event)));
                    }
                    Watched::Idle { .. } => {
                        return Ok(ServerEvent::progress(id(watcher.after())));
                    }
                    Watched::Lagged { .. } => {}
                }
            }
            let Read { answer, source } = current(&client).await?;
            let position = Position::start_of(source.next);
            let lagged = watcher.replace(client.watch(vec![topic.clone()], position)).is_some();
            let content = Versioned::of(answer).to_json_with(&Gap { lagged });
            Ok(ServerEvent::of_json(id(position), content))
        });
        self.stream(watcher, move |mut watcher| {
            let next = next.clone();
            async move { next(&mut watcher).await.map(|event| (event, watcher)) }
        })
    }

    /// Answers with these events, up to the first error or interruption.
    pub(super) fn send_events(
        &self,
        events: LocalBoxStream<'static, Result<ServerEvent, HttpError>>,
        if_cut_off: IfCutOff,
    ) -> Result<HttpResponse, HttpError> {
        let cluster = self.server().cluster.to_string();
        if self.header(CLUSTER_ID)?.is_some_and(|expected| expected != cluster) {
            let message = "the stream has begun on another cluster: read the state again";
            return Err(HttpError::new(StatusCode::CONFLICT, message));
        }
        let user = self.request.extensions().get::<HttpUser>().map(|user| user.identity.clone());
        let permit = self.server().streams.acquire(user);
        let permit = permit.ok_or_else(|| HttpError::busy("too many event streams are open"))?;
        let interruption = Box::pin(self.interruption(if_cut_off));
        let memory = self.server().results.clone();
        let reader =
            self.request.conn_data::<HttpConnection>().expect("the listener adds it").clone();
        let events = events
            .map(move |event| {
                let event = event?;
                Ok::<_, HttpError>((event.is_last(), memory.admit(event.0.into(), &reader)?))
            })
            .boxed_local();
        let events = unfold(Some((events, interruption, permit)), async |open| {
            let (mut events, mut interruption, permit) = open?;
            let next = tokio::select! {
                biased;
                error = &mut interruption => Err(error),
                next = events.next() => next?,
                () = sleep(SILENCE_MAX) => {
                    Ok((false, ResultChunks::uncounted(ServerEvent::idle().0.into())))
                }
            };
            Some(match next {
                Ok((is_last, chunks)) => {
                    (chunks, (!is_last).then_some((events, interruption, permit)))
                }
                Err(error) => (ResultChunks::uncounted(ServerEvent::error(&error).0.into()), None),
            })
        });
        Ok(HttpResponse::Ok()
            .content_type("text/event-stream")
            .insert_header((CLUSTER_ID, cluster))
            // Without this, nginx holds events back until its buffer is full.
            .insert_header(("X-Accel-Buffering", "no"))
            .streaming(events.flat_map(iter).map(Ok::<_, HttpError>)))
    }

    /// Waits until a stream of this caller must end, and returns the reason.
    fn interruption(&self, if_cut_off: IfCutOff) -> impl Future<Output = HttpError> + use<> {
        let mut stopping = self.server().stopping.subscribe();
        let mut cut_off = self.server().cut_off.subscribe();
        let mut client =
            self.request.conn_data::<CertifiedClient>().map(|client| client.borrow().clone());
        let user = self.request.extensions().get::<HttpUser>().cloned();
        let logged_out = OptionFuture::from(
            user.map(|user| end_of_login(self.server().clone(), self.request.clone(), user)),
        );
        let token = self.request.extensions().get::<SentToken>().cloned();
        let token_removed =
            OptionFuture::from(token.map(|token| end_of_token(self.server().clone(), token)));
        async move {
            let revoked = OptionFuture::from(client.as_mut().map(|client| client.revoked()));
            let cut_off = async { cut_off.wait_for(Option::is_some).await.ok()?.clone() };
            tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => {
                    HttpError::unavailable("the node is stopping: continue at another one")
                }
                Some(()) = revoked => HttpError::revoked(),
                Some(()) = token_removed => HttpError::unauthorized(),
                Some(error) = logged_out => error,
                Some(error) = cut_off, if if_cut_off == IfCutOff::End => error,
            }
        }
    }
}

impl UncheckedWatch {
    /// The stream reports all other errors.
    async fn check(self) -> Result<(), HttpError> {
        match self.0.check_watch(self.1, Position::default()).await {
            Err(error @ (ClientError::Denied | ClientError::Refused(Refused::TooManyTopics))) => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }
}

/// The next result of a watcher of these topics. A large event waits until the server has room.
pub(super) async fn next_with_room(
    watcher: &mut Watcher,
    client: &Client,
    topics: &[TopicFilter],
    server: &ServerState,
) -> Result<Watched, ClientError> {
    let memory = &server.results;
    loop {
        let before = watcher.after();
        match watcher.next().await? {
            // The node keeps one copy for all streams, so this one fetches it again.
            Watched::Event { event, .. }
                if event.len() > SMALL_MAX / JSON_GROWTH && !memory.has_room_for_event() => {}
            watched => return Ok(watched),
        }
        *watcher = client.watch(topics.to_vec(), before);
        memory.room_for_event().await;
    }
}

/// Waits until the node no longer has this token.
async fn end_of_token(server: web::Data<ServerState>, SentToken(token): SentToken) {
    while server.access.token.accepts(&token) {
        sleep(LOGIN_INTERVAL).await;
    }
}

/// Waits until the program no longer confirms the user of a request, and returns the reason.
async fn end_of_login(
    server: web::Data<ServerState>,
    request: HttpRequest,
    user: HttpUser,
) -> HttpError {
    let authenticate = server.access.authenticate.as_ref().expect("it has named the user");
    let client = Some(&server.login_client);
    loop {
        match authenticate.user_of(&request, user.sender.as_deref(), client).await {
            Ok(Some(named)) if named == user => sleep(LOGIN_INTERVAL).await,
            Err(error) if error.status_code() == StatusCode::SERVICE_UNAVAILABLE => return error,
            _ => return HttpError::unknown_user(),
        }
    }
}

/// Replaces the stream of a denied or invalid watch by its error.
pub(super) async fn unless_denied(response: ServiceResponse) -> ServiceResponse {
    let watch = response.request().extensions_mut().remove::<UncheckedWatch>();
    match OptionFuture::from(watch.map(|watch| Box::pin(watch.check()))).await {
        Some(Err(error)) => response.error_response(error),
        _ => response,
    }
}

/// What a stream adds to a value that was read from the state.
#[derive(Serialize)]
struct Gap {
    /// Whether the client may have missed changes before it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lagged: bool,
}
