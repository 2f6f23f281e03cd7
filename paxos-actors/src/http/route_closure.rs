//! Routes that capture values.

use std::sync::Arc;

use actix_web::http::Method;
use actix_web::web::{self, ServiceConfig};
use actix_web::{FromRequest, Responder};
use paxos_core::StateMachine;

use super::{HttpCallerOf, HttpError};

/// What a [route](crate::NodeBuilder::route) reads from its request: any extractor of actix-web.
#[diagnostic::on_unimplemented(
    message = "a route cannot read `{Self}` from its request",
    note = "write `web::Path<{Self}>` for a part of the path, or `JsonBody<{Self}>` for the body",
    note = "both are in `paxos_actors::http`, and need a type that derives `Deserialize`"
)]
pub trait RouteInput: FromRequest + 'static {}

#[diagnostic::do_not_recommend]
impl<T: FromRequest + 'static> RouteInput for T {}

/// What a [route](crate::NodeBuilder::route) answers: any responder of actix-web.
#[diagnostic::on_unimplemented(
    message = "a route cannot answer with `{Self}`",
    note = "return `Ok(web::Json(value))`, with a type that derives `Serialize`",
    note = "`web` is in `paxos_actors::http`"
)]
pub trait RouteOutput: Responder + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Responder + 'static> RouteOutput for T {}

/// Adds paths to each thread of the server.
#[derive(Clone)]
pub(crate) struct RouteClosure {
    pub(super) add: Arc<dyn Fn(&mut ServiceConfig) + Send + Sync>,
    /// The method and the path, if they are known.
    pub(super) target: Option<(Method, String)>,
}

impl RouteClosure {
    pub(crate) fn new(add: impl Fn(&mut ServiceConfig) + Send + Sync + 'static) -> Self {
        RouteClosure { add: Arc::new(add), target: None }
    }

    pub(crate) fn of_handler<S: StateMachine, A: RouteInput, R: RouteOutput>(
        method: Method,
        path: &str,
        handler: impl AsyncFn(HttpCallerOf<S>, A) -> Result<R, HttpError> + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        let path = path.to_owned();
        let call = move |caller: HttpCallerOf<S>, input: A| {
            let handler = handler.clone();
            async move { handler(caller, input).await }
        };
        let target = Some((method.clone(), path.clone()));
        let add = move |config: &mut ServiceConfig| {
            config.route(&path, web::method(method.clone()).to(call.clone()));
        };
        RouteClosure { add: Arc::new(add), target }
    }
}
