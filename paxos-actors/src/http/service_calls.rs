//! The part of the HTTP server that needs the types of the service.

use std::future::Future;
use std::pin::Pin;

use actix_web::HttpResponse;
use paxos_core::internal::ActorTable;
use paxos_core::{ReadLevel, StateMachine};
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

use super::arguments::decode;
use super::event_route::EventTypes;
use super::json::{answer, answer_from, with_result};
use super::login::GenericRoutes;
use super::method_call::{MethodCall, result_json};
use super::service_schemas::ServiceSchemas;
use super::{HttpCaller, HttpError};

#[derive(Serialize, ToSchema)]
pub(super) struct Reply<R> {
    reply: R,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Answer<A> {
    answer: A,
}

type Answered = Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>>>>;

/// The functions that need the types of the service. All else is compiled only once, not for each
/// service.
#[derive(Clone)]
pub(crate) struct ServiceCalls {
    pub(super) name: &'static str,
    pub(super) version: u32,
    pub(crate) generic_routes: GenericRoutes,
    pub(crate) schemas: Option<ServiceSchemas>,
    pub(crate) event_types: EventTypes,
    pub(super) actor: Option<&'static ActorTable>,
    /// Without a method, these two read the whole command or query from the body.
    pub(super) command: fn(HttpCaller, Option<MethodCall>) -> Answered,
    pub(super) query: fn(HttpCaller, Option<MethodCall>, ReadLevel) -> Answered,
}

impl ServiceCalls {
    /// The functions for the service `S`.
    pub(crate) fn of<S: StateMachine>() -> Self {
        ServiceCalls {
            name: S::NAME,
            version: S::VERSION,
            generic_routes: GenericRoutes::NotForUsers,
            schemas: None,
            event_types: EventTypes::of(S::ACTOR),
            actor: S::ACTOR,
            command: |caller, call| {
                Box::pin(async move {
                    let method = call.as_ref().map(MethodCall::method);
                    let reply = caller.execute::<S>(&request_of(&caller, call)?).await?;
                    match S::ACTOR.zip(method) {
                        Some((actor, method)) => {
                            Ok(with_result(&result_json(actor, method, &reply)?, None))
                        }
                        None => Ok(answer(Reply { reply })),
                    }
                })
            },
            query: |caller, call, level| {
                Box::pin(async move {
                    let method = call.as_ref().map(MethodCall::method);
                    let read = caller.query::<S>(&request_of(&caller, call)?, level).await?;
                    match S::ACTOR.zip(method) {
                        Some((actor, method)) => {
                            let json = result_json(actor, method, &read.answer)?;
                            Ok(with_result(&json, Some(read.source)))
                        }
                        None => Ok(answer_from(read.source, Answer { answer: read.answer })),
                    }
                })
            },
        }
    }

    pub(super) fn has_generic_routes(&self) -> bool {
        self.generic_routes != GenericRoutes::Absent
    }
}

fn request_of<T: DeserializeOwned>(
    caller: &HttpCaller,
    call: Option<MethodCall>,
) -> Result<T, HttpError> {
    call.map_or_else(|| decode(&caller.request, true), MethodCall::decode)
}
