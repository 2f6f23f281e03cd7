//! Receives the bodies of requests, with limits on their size, their time and their total memory.

use std::pin::Pin;
use std::task::{Context, Poll};

use actix_web::HttpMessage;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::http::header::ContentLength;
use actix_web::http::{ConnectionType, StatusCode};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::headers::is_repeatable;
use super::{BODY_MAX, BODY_TIMEOUT, HttpError};

/// Bodies of up to this many bytes need no share of the total, so that large ones cannot block
/// them. The number of connections limits their memory.
const SMALL: usize = 8 << 10;

struct ReceivedBody(Bytes);

/// Receives the body of a request before its handler runs. The result is its share of `memory`,
/// which has one permit for each byte.
pub(super) async fn receive<'a>(
    request: &mut ServiceRequest,
    memory: &'a Semaphore,
) -> Result<SemaphorePermit<'a>, HttpError> {
    let length = request.get_header::<ContentLength>();
    check_size(length.map_or(0, usize::from))?;
    let received = timeout(BODY_TIMEOUT, read(request.parts_mut().1, memory)).await;
    let (body, share) = received.map_err(|_| {
        let message = format!("the body did not arrive within {BODY_TIMEOUT:?}");
        HttpError::new(StatusCode::REQUEST_TIMEOUT, message)
    })??;
    request.extensions_mut().insert(ReceivedBody(body.clone()));
    request.set_payload(body.into());
    Ok(share)
}

/// The body of a request to the server of a node.
pub(super) fn of(request: &impl HttpMessage) -> Bytes {
    let extensions = request.extensions();
    extensions.get::<ReceivedBody>().expect("the server of a node receives every body").0.clone()
}

/// Answers a request without reading the rest of its body, and closes the connection.
pub(super) fn refuse(mut request: ServiceRequest, error: HttpError) -> ServiceResponse {
    // The node cannot look up a key without the body and the identity of its request.
    let error = if is_repeatable(request.request()) { error.with_unknown_outcome() } else { error };
    let unread = request.take_payload();
    close_after(request.error_response(error), unread)
}

/// Closes the connection after this answer, without reading the body of its request.
pub(super) fn close_after(response: ServiceResponse, unread: Payload) -> ServiceResponse {
    response.map_body(|head, answer| {
        head.set_connection_type(ConnectionType::Close);
        // If a chunked body is dropped before the answer is sent, actix-web waits for the rest of
        // it without a time limit.
        BoxBody::new(Keeping { answer, _kept: unread })
    })
}

/// Drops a value at the end of the answer if that is a stream, and otherwise at once.
pub(super) fn keep_while_streaming(
    response: ServiceResponse,
    kept: impl Unpin + 'static,
) -> ServiceResponse {
    response.map_body(|_, answer| match answer.size() {
        BodySize::Stream => BoxBody::new(Keeping { answer, _kept: kept }),
        _ => answer,
    })
}

async fn read<'a>(
    payload: &mut Payload,
    memory: &'a Semaphore,
) -> Result<(Bytes, SemaphorePermit<'a>), HttpError> {
    let reserve = |bytes: usize| {
        let busy = |_| HttpError::busy("too many large requests are in progress: try again");
        memory.try_acquire_many(bytes as u32).map_err(busy)
    };
    let mut body = BytesMut::new();
    let mut share = reserve(0)?;
    while let Some(chunk) = payload.next().await {
        let chunk = chunk.map_err(|error| HttpError::invalid(error.to_string()))?;
        let size = body.len() + chunk.len();
        check_size(size)?;
        if size > SMALL {
            share.merge(reserve(size - share.num_permits())?);
        }
        body.extend_from_slice(&chunk);
    }
    Ok((body.freeze(), share))
}

fn check_size(bytes: usize) -> Result<(), HttpError> {
    if bytes > BODY_MAX {
        let message = format!("the body exceeds the limit of {BODY_MAX} bytes: split it");
        return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    Ok(())
}

/// An answer that keeps a value until it is sent.
struct Keeping<T> {
    answer: BoxBody,
    _kept: T,
}

impl<T: Unpin> MessageBody for Keeping<T> {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.answer.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.answer).poll_next(context)
    }
}
