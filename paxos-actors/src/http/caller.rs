//! The sender of an HTTP request, for handlers.

use std::future::{Ready, ready};
use std::rc::Rc;
use std::str::FromStr;

use actix_web::dev::{Payload, ServiceResponse};
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{FromRequest, HttpMessage, HttpRequest, web};
use paxos_core::{FrameworkVersion, IdempotencyKey, NodeId, ReadLevel, Rejection, StateMachine};
use paxos_net::internal::SharedBasis;
use paxos_net::{Client, ClientError, Read};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::access::CertifiedClient;
use super::arguments::without_cache_buster;
use super::headers::IDEMPOTENCY_KEY;
use super::login::{ANONYMOUS, HttpUser};
use super::{HttpError, ServerState, body};

/// Maximum length of [`IDEMPOTENCY_KEY`]. The rest of a key is for the number of the command.
pub(super) const KEY_MAX: usize = IdempotencyKey::BYTES_MAX - 15;

/// The header with which a client continues a stream of events.
pub(super) const LAST_EVENT_ID: &str = "Last-Event-ID";

/// The sender of a request. Handlers use the cluster in its name.
///
/// ```
/// use actix_web::web::Json;
/// use paxos_actors::http::{HttpCaller, HttpError, JsonBody};
/// # use paxos_actors::{Context, StateMachine};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct Sum(u64);
/// # impl StateMachine for Sum {
/// #     const NAME: &'static str = "sum";
/// #     type Command = u64;
/// #     type Reply = u64;
/// #     type Query = ();
/// #     type Answer = u64;
/// #     fn apply(&mut self, _: &mut Context<'_>, by: u64) -> u64 {
/// #         self.0 += by;
/// #         self.0
/// #     }
/// #     fn query(&self, _: ()) -> u64 {
/// #         self.0
/// #     }
/// # }
///
/// async fn add(caller: HttpCaller, by: JsonBody<u64>) -> Result<Json<u64>, HttpError> {
///     Ok(Json(caller.execute::<Sum>(&by.0).await?))
/// }
/// ```
pub struct HttpCaller {
    pub(super) server: web::Data<ServerState>,
    client: Client,
    /// `None` for a caller without a name.
    identity: Option<String>,
    pub(super) request: HttpRequest,
    /// `None` for a request without a key.
    progress: Option<Rc<KeyProgress>>,
}

/// What a request has done under its key. All its callers share this: otherwise, the command of a
/// handler would get the reply to that of an extractor.
#[derive(Default)]
struct KeyProgress {
    /// The number of commands that have a stored reply.
    commands: Mutex<u32>,
    basis: SharedBasis,
}

/// Marks a request that has received a stored reply.
struct Replayed;

/// Adds the header that marks a replayed answer.
pub(super) fn mark_if_replayed(response: &mut ServiceResponse) {
    if response.request().extensions().contains::<Replayed>() {
        let name = HeaderName::from_static("idempotent-replayed");
        response.headers_mut().insert(name, HeaderValue::from_static("true"));
    }
}

/// The query parameter `read`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct ReadParameter {
    /// The guarantee that the answer must meet. Default: linearizable.
    #[serde(default)]
    pub read: ReadLevel,
}

impl HttpCaller {
    /// Runs a command exactly once. If the request has an `Idempotency-Key` header and is repeated
    /// within the [lifetime of keys](paxos_core::KeyLimits), also at another node, the command does
    /// not run again, and the reply is the first one.
    ///
    /// A handler can run several commands. After the same replies, it must run them in the same
    /// order. After an error that may be temporary, it must return, or send that command again.
    ///
    /// In a repeat, the queries of this caller and its [client](Self::client) before the command
    /// get their first answers, up to 32 KiB. The command may then differ, as in a timestamp.
    ///
    /// # Errors
    /// Status 422 if a repeat has read other answers and sends another command, which does not run.
    /// For all others, see [`paxos_net::ClientError`].
    pub async fn execute<S: StateMachine>(
        &self,
        command: &S::Command,
    ) -> Result<S::Reply, HttpError> {
        let Some((header, progress)) = self.header(IDEMPOTENCY_KEY)?.zip(self.progress.as_ref())
        else {
            return Ok(self.client.execute_as::<S>(command).await?);
        };
        let mut commands = progress.commands.lock().await;
        let version = self.server.router.upkeep.status().required;
        let mut result = Err(ClientError::Rejected(Rejection::KeyReused));
        for key in self.key_forms(header, *commands, &progress.basis, version)? {
            let has_memo = key.size() > IdempotencyKey::BYTES_MAX;
            result = self.client.execute_or_replay_as::<S>(key, command).await;
            match &result {
                Err(ClientError::Rejected(Rejection::KeyReused)) => {}
                Err(ClientError::TooLarge { .. }) if has_memo => {}
                _ => break,
            }
        }
        let is_key_used = match &result {
            Ok(_) => true,
            // Older releases do not count a command that has failed.
            Err(error) => version >= FrameworkVersion::V4 && is_stored_refusal(error),
        };
        if is_key_used {
            *commands += 1;
            // If this command is new, no earlier attempt has reached the next one.
            let is_new = matches!(result, Ok((_, false)));
            self.begin_memo((!is_new).then_some(*commands));
        }
        let (reply, is_replayed) = result?;
        if is_replayed {
            self.request.extensions_mut().insert(Replayed);
        }
        Ok(reply)
    }

    /// Declares that a value from elsewhere selects the command: a repeat with another value and
    /// another command gets status 422 from [`HttpCaller::execute`].
    pub fn depends_on(&self, value: impl AsRef<[u8]>) {
        if let Some(progress) = &self.progress {
            progress.basis.add(value.as_ref());
        }
    }

    /// Whether [`HttpCaller::execute`] has returned the stored reply of an earlier attempt. Such a
    /// reply can be as old as its key. The answer then has the header `Idempotent-Replayed: true`.
    pub fn is_replayed(&self) -> bool {
        self.request.extensions().contains::<Replayed>()
    }

    /// Runs a query.
    ///
    /// # Errors
    /// See [`paxos_net::ClientError`].
    pub async fn query<S: StateMachine>(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, HttpError> {
        Ok(self.client.query_as::<S>(query, level).await?)
    }

    /// The [identity](paxos_core::AccessContext::identity) of the caller, such as `user/ada`.
    pub fn identity(&self) -> &str {
        self.identity.as_deref().unwrap_or(ANONYMOUS)
    }

    /// A client with the identity of the caller. It does not use the `Idempotency-Key` header.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The node that received the request.
    pub fn node(&self) -> NodeId {
        self.server.node
    }

    /// The id of the last event that the caller received, if it continues a stream.
    ///
    /// # Errors
    /// If it does not have the expected form.
    pub fn last_event_id<T: FromStr>(&self) -> Result<Option<T>, HttpError> {
        let Some(id) = self.header(LAST_EVENT_ID)? else { return Ok(None) };
        let invalid = |_| HttpError::invalid(format!("{id:?} is not the id of an event"));
        id.parse().map(Some).map_err(invalid)
    }

    /// Begins to record the reads for the next command. They get the answers of an earlier attempt,
    /// if that has run the command with the number `replay`.
    pub(super) fn begin_memo(&self, replay: Option<u32>) {
        if let Some(progress) = &self.progress {
            progress.basis.begin_memo(replay.and_then(|number| self.memo_key(number)));
        }
    }

    /// The key for the memo of this command; `None` if the request has no memos.
    fn memo_key(&self, number: u32) -> Option<IdempotencyKey> {
        if !self.has_memos(self.server.router.upkeep.status().required) {
            return None;
        }
        let header = self.header(IDEMPOTENCY_KEY).ok()??;
        self.key(header, number, &without_cache_buster(&self.request)).ok()
    }

    fn has_memos(&self, version: FrameworkVersion) -> bool {
        version >= FrameworkVersion::V4 && !self.request.method().is_safe()
    }

    /// The form of a new key, followed by those that an earlier attempt may have used instead. All
    /// have the same text in the log, so the command runs under at most one of them.
    ///
    /// Releases before [`FrameworkVersion::V3`] include the cache buster, and those before
    /// [`FrameworkVersion::V4`] attach no basis. New keys follow them until the cluster has
    /// switched, because a repeat may arrive at a node of such a release.
    fn key_forms(
        &self,
        header: &str,
        number: u32,
        inputs: &SharedBasis,
        version: FrameworkVersion,
    ) -> Result<Vec<IdempotencyKey>, HttpError> {
        let url = self.request.uri().to_string();
        let short_url = without_cache_buster(&self.request);
        let short = self.key(header, number, &short_url)?;
        let whole = if url == short_url { short.clone() } else { self.key(header, number, &url)? };
        let basis = inputs.current();
        let with_basis = basis.attach_to(&short);
        let with_memo = if self.has_memos(version) { inputs.attach_memo(&short) } else { None };
        let mut forms = if version >= FrameworkVersion::V4 && !basis.is_empty() {
            vec![with_basis, short, whole]
        } else if version >= FrameworkVersion::V3 {
            vec![short, whole, with_basis]
        } else {
            vec![whole, short, with_basis]
        };
        forms.dedup();
        if let Some(with_memo) = with_memo {
            forms.insert(0, with_memo);
        }
        Ok(forms)
    }

    /// The key of the command with this number. It covers the method, URL and body of the request.
    fn key(&self, header: &str, number: u32, url: &str) -> Result<IdempotencyKey, HttpError> {
        if !(1..=KEY_MAX).contains(&header.len()) {
            let message = format!("{IDEMPOTENCY_KEY} must have 1 to {KEY_MAX} characters");
            return Err(HttpError::invalid(message));
        }
        // No header contains a line break, so the keys of two requests cannot collide.
        let key = if number == 0 { header.to_owned() } else { format!("{header}\n{number}") };
        let head = format!("{} {url} ", self.request.method());
        Ok(IdempotencyKey::new(&key, &[head.as_bytes(), &body::of(&self.request)].concat()))
    }

    pub(super) fn header(&self, name: &str) -> Result<Option<&str>, HttpError> {
        let mut values = self.request.headers().get_all(name);
        let first = values.next();
        if values.any(|value| Some(value) != first) {
            return Err(HttpError::invalid(format!("{name} has two values: send one")));
        }
        let invalid = |_| HttpError::invalid(format!("{name} must consist of ASCII characters"));
        first.map(HeaderValue::to_str).transpose().map_err(invalid)
    }

    pub(super) fn server(&self) -> &web::Data<ServerState> {
        &self.server
    }
}

impl FromRequest for HttpCaller {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let server = request.app_data::<web::Data<ServerState>>().cloned();
        let server = server.expect("the server of a node has this data");
        let user = request.extensions().get::<HttpUser>().map(|user| user.identity.clone());
        let certified = request.conn_data::<CertifiedClient>();
        let identity = user.or_else(|| Some(certified?.borrow().identity().name()));
        let mut client = match &identity {
            Some(identity) => server.client_of(identity),
            None => server.client.clone(),
        };
        let is_first = !request.extensions().contains::<Rc<KeyProgress>>();
        let progress = KeyProgress::of(request);
        if let Some(progress) = &progress {
            client = progress.basis.observe(client);
        }
        let caller = HttpCaller { server, client, identity, request: request.clone(), progress };
        if is_first {
            caller.begin_memo(Some(0));
        }
        ready(Ok(caller))
    }
}

impl KeyProgress {
    fn of(request: &HttpRequest) -> Option<Rc<Self>> {
        if !request.headers().contains_key(IDEMPOTENCY_KEY) {
            return None;
        }
        let mut extensions = request.extensions_mut();
        let progress = extensions.get::<Rc<Self>>().cloned().unwrap_or_default();
        extensions.insert(progress.clone());
        Some(progress)
    }
}

/// Whether the command has used up its key without an effect. A command with a lost reply has had
/// its effect, so it keeps its key: a handler may send it again.
fn is_stored_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::RefusedByService(_) | ClientError::Denied | ClientError::Dropped)
}
