//! Limits the memory of large answers and events that wait for their readers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody, SizedStream};
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use bytes::Bytes;
use futures_util::stream;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::HttpError;
use super::connections::HttpConnection;
use super::headers::may_run_commands;

/// The server accepts no further large result while this many bytes wait.
pub(super) const RESULTS_MAX: usize = 256 << 20;

/// Results of up to this many bytes do not count. The number of connections limits their memory.
pub(super) const SMALL_MAX: usize = 512 << 10;

/// actix-web copies each chunk into a buffer of the connection, which never shrinks.
const CHUNK_BYTES: usize = 64 << 10;

/// After this time, a reader loses its connection if another result needs the memory.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a waiting stream checks the memory.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The large results of one server.
pub(super) struct ResultMemory {
    limit: usize,
    /// The oldest comes first.
    unread: Mutex<Vec<Weak<UnreadResult>>>,
}

/// A result in chunks. It counts until this is dropped.
pub(super) struct ResultChunks {
    rest: Bytes,
    counted: Option<Arc<UnreadResult>>,
}

struct UnreadResult {
    bytes: usize,
    since: Instant,
    reader: HttpConnection,
}

impl ResultMemory {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(ResultMemory { limit, unread: Mutex::default() })
    }

    /// Counts a result, or drops it if there is no room.
    pub(super) fn admit(
        &self,
        result: Bytes,
        reader: &HttpConnection,
    ) -> Result<ResultChunks, HttpError> {
        let bytes = result.len();
        if bytes <= SMALL_MAX {
            return Ok(ResultChunks::uncounted(result));
        }
        let mut unread = self.unread.lock();
        if !make_room(&mut unread, self.limit) {
            return Err(HttpError::busy("too many large results are unread: try again"));
        }
        let counted =
            Arc::new(UnreadResult { bytes, since: Instant::now(), reader: reader.clone() });
        unread.push(Arc::downgrade(&counted));
        Ok(ResultChunks { rest: result, counted: Some(counted) })
    }

    /// Counts the body of an answer, or replaces the answer by an error.
    pub(super) fn admit_answer(
        &self,
        response: ServiceResponse,
        reader: &HttpConnection,
    ) -> ServiceResponse {
        let size = match response.response().body().size() {
            BodySize::Sized(size) if size > SMALL_MAX as u64 => size,
            _ => return response,
        };
        let (request, response) = response.into_parts();
        let (head, body) = response.into_parts();
        let body = match body.try_into_bytes().map(|body| self.admit(body, reader)) {
            Err(streamed) => streamed,
            Ok(Ok(chunks)) => {
                BoxBody::new(SizedStream::new(size, stream::iter(chunks.map(Ok::<_, HttpError>))))
            }
            Ok(Err(busy)) if !may_run_commands(&request) => {
                return ServiceResponse::from_err(busy, request);
            }
            // The status 429 would invite the client to run a command twice.
            Ok(Err(_)) => {
                let message = "the request ran, but too many large results are unread; a repeat \
                               is safe only if the request had an Idempotency-Key header";
                let error = HttpError::new(StatusCode::GATEWAY_TIMEOUT, message);
                return ServiceResponse::from_err(error, request);
            }
        };
        ServiceResponse::new(request, head.set_body(body))
    }

    /// Events can wait in the buffer of the node, so they leave half of the memory to answers.
    pub(super) fn has_room_for_event(&self) -> bool {
        make_room(&mut self.unread.lock(), self.limit / 2)
    }

    pub(super) async fn room_for_event(&self) {
        while !self.has_room_for_event() {
            sleep(RETRY_INTERVAL).await;
        }
    }
}

impl ResultChunks {
    pub(super) fn uncounted(small: Bytes) -> Self {
        ResultChunks { rest: small, counted: None }
    }
}

impl Iterator for ResultChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let chunk = self.rest.split_to(self.rest.len().min(CHUNK_BYTES));
        // A slice would keep the memory of the whole result.
        let chunk = if self.counted.is_some() { Bytes::copy_from_slice(&chunk) } else { chunk };
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Whether fewer than `limit` bytes wait. If not, disconnects the oldest reader if it is overdue.
fn make_room(unread: &mut Vec<Weak<UnreadResult>>, limit: usize) -> bool {
    unread.retain(|result| result.strong_count() > 0);
    let results = || unread.iter().filter_map(Weak::upgrade);
    let has_room = results().map(|result| result.bytes).sum::<usize>() < limit;
    if !has_room
        && let Some(oldest) = results().find(|result| result.since.elapsed() >= READ_TIMEOUT)
    {
        oldest.reader.close();
    }
    has_room
}

#[cfg(test)]
mod tests {
    use actix_web::HttpResponse;
    use actix_web::body::to_bytes;
    use actix_web::test::TestRequest;
    use tokio::time::{pause, timeout};

    use super::*;
    use crate::http::connections::HttpConnections;
    use crate::http::connections::tests::connect;

    const LARGE: usize = SMALL_MAX + 1;

    #[actix_rt::test]
    async fn a_large_answer_counts_until_it_is_read() {
        let (reader, _) = connect(&HttpConnections::new(8)).await;
        let memory = ResultMemory::new(LARGE);
        let answer = |request: TestRequest, size| {
            let response = request.to_srv_response(HttpResponse::Ok().body(vec![7u8; size]));
            memory.admit_answer(response, &reader)
        };
        let unread = answer(TestRequest::get(), LARGE);
        assert_eq!(answer(TestRequest::get(), LARGE).status(), 429);
        assert_eq!(answer(TestRequest::post().uri("/v1/query"), LARGE).status(), 429);
        assert_eq!(answer(TestRequest::post().uri("/v1/command"), LARGE).status(), 504);
        assert_eq!(answer(TestRequest::get(), SMALL_MAX).status(), 200);
        assert!(to_bytes(unread.into_body()).await.unwrap() == vec![7u8; LARGE]);
        assert_eq!(answer(TestRequest::get(), LARGE).status(), 200);
    }

    #[actix_rt::test]
    async fn an_event_waits_until_an_overdue_reader_is_disconnected() {
        pause();
        let (reader, served) = connect(&HttpConnections::new(8)).await;
        let memory = ResultMemory::new(2 * LARGE);
        let unread = memory.admit(vec![0; LARGE].into(), &reader).unwrap();
        assert!(timeout(READ_TIMEOUT / 2, memory.room_for_event()).await.is_err());
        assert!(!served.is_finished());
        assert!(timeout(READ_TIMEOUT, memory.room_for_event()).await.is_err());
        assert!(served.is_finished());
        drop(unread);
        assert!(memory.has_room_for_event());
    }
}
