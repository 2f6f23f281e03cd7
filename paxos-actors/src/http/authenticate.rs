//! The function with which a program names the user of a request.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix_web::HttpRequest;
use futures_util::future::LocalBoxFuture;
use paxos_core::StateMachine;
use paxos_core::internal::printable;
use paxos_net::{Client, ClientOf};
use tokio::time::timeout;

use super::HttpError;
use super::login::{HttpLogin, HttpUser};
use crate::runtime::system::coarse_time;

/// Time limit for the function of [`authenticate_with`](crate::NodeBuilder::authenticate_with).
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Callers without credentials can cause failures, so a node logs only one in this many seconds.
const WARNING_SECONDS: u64 = 10;

/// The name of a user, `None` for an unknown caller, or the reason why the program cannot decide.
pub type LoginResult = Result<Option<String>, Box<dyn Error>>;

type ImmediateLogin = dyn Fn(&HttpLogin<'_>) -> Option<String> + Send + Sync;
type WaitingLogin =
    dyn for<'a> Fn(&'a HttpLogin<'_>, &'a Client) -> LocalBoxFuture<'a, LoginResult> + Send + Sync;

/// Either form of the function.
#[derive(Clone)]
pub(crate) enum Authenticate {
    Immediate(Arc<ImmediateLogin>),
    Waiting {
        user_of: Arc<WaitingLogin>,
        /// The number of the last period with a warning.
        warned: Arc<AtomicU64>,
    },
}

impl Authenticate {
    pub(crate) fn immediate(
        user_of: impl Fn(&HttpLogin<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Authenticate::Immediate(Arc::new(user_of))
    }

    pub(crate) fn waiting<S: StateMachine>(
        user_of: impl AsyncFn(&HttpLogin<'_>, ClientOf<S>) -> LoginResult + Send + Sync + 'static,
    ) -> Self {
        let typed = Arc::new(user_of);
        let user_of: Arc<WaitingLogin> = Arc::new(move |login, client| {
            let typed = typed.clone();
            Box::pin(async move { typed(login, client.typed()?).await })
        });
        Authenticate::Waiting { user_of, warned: Arc::default() }
    }

    /// Asks the program for the user of a request. `client` is `None` until the node has started.
    pub(super) async fn user_of(
        &self,
        request: &HttpRequest,
        sender: Option<&str>,
        client: Option<&Client>,
    ) -> Result<Option<HttpUser>, HttpError> {
        let mut login = HttpLogin::new(request, sender);
        let name = match self {
            Authenticate::Immediate(user_of) => Ok(user_of(&login)),
            Authenticate::Waiting { user_of, warned } => {
                let client = client.ok_or_else(HttpError::not_started)?;
                login.hide_node_token();
                let name = timeout(LOGIN_TIMEOUT, user_of(&login, client)).await;
                let name = name.unwrap_or_else(|elapsed| Err(elapsed.into()));
                name.map_err(|error| undecided(&*error, warned))
            }
        };
        login.conclude(name)
    }
}

/// Only the log has the reason, because the caller is still unknown.
fn undecided(error: &dyn Error, warned: &AtomicU64) -> HttpError {
    let period = coarse_time().as_secs() / WARNING_SECONDS + 1;
    if warned.fetch_max(period, Ordering::Relaxed) < period {
        tracing::warn!(error = printable(error), "the program cannot authenticate a request");
    }
    HttpError::unavailable("this node cannot check credentials now: try again, or try another one")
}
