//! The idempotency keys of the commands of one request.
//!
//! Each command of a request has its own key, derived from that of the request. So a repeat replays
//! all steps of its route, such as opening a session and acquiring a lock.

use actix_web::HttpRequest;
use bytes::Bytes;
use paxos_core::IdempotencyKey;
use paxos_net::internal::SharedBasis;

use super::arguments::without_cache_buster;
use super::headers::{IDEMPOTENCY_KEY, may_run_commands, single_value};
use super::{HttpError, body};

/// Maximum length of [`IDEMPOTENCY_KEY`]. The rest of a key is for the number of the command.
pub(super) const KEY_MAX: usize = IdempotencyKey::BYTES_MAX - 15;

/// Each command of a request has a key of its own, which covers the method, URL and body.
pub(super) struct RequestKeys {
    header: String,
    method: String,
    url: String,
    /// The URL without the cache buster.
    short_url: String,
    body: Bytes,
    may_run_commands: bool,
}

impl RequestKeys {
    /// Fails unless the request has a valid [`IDEMPOTENCY_KEY`].
    pub(super) fn of(request: &HttpRequest) -> Result<Self, HttpError> {
        let header = single_value(request, IDEMPOTENCY_KEY)?.unwrap_or_default();
        // The draft of the IETF puts a key in quotes. They stay a part of it, because a repeat may
        // arrive at a node of the previous release, which takes the bare text for a new key.
        if !(1..=KEY_MAX).contains(&header.len()) || header == "\"\"" {
            let message = format!("{IDEMPOTENCY_KEY} must have 1 to {KEY_MAX} characters");
            return Err(HttpError::invalid(message));
        }
        Ok(RequestKeys {
            header: header.to_owned(),
            method: request.method().to_string(),
            url: request.uri().to_string(),
            short_url: without_cache_buster(request),
            body: body::of(request),
            may_run_commands: may_run_commands(request),
        })
    }

    /// The key for the memo of the command with this number; `None` if the request has no memos.
    pub(super) fn memo_key(&self, number: u32) -> Option<IdempotencyKey> {
        self.may_run_commands.then(|| self.key(number, &self.short_url))
    }

    /// The form of a new key, followed by those that an earlier attempt may have used instead. All
    /// have the same text in the log, so the command runs under at most one of them.
    ///
    /// Stored keys outlive an upgrade. Older ones have no
    /// [basis](paxos_core::internal::CommandBasis), or include the cache buster.
    pub(super) fn forms(&self, number: u32, inputs: &SharedBasis) -> Vec<IdempotencyKey> {
        let [short, whole] = self.plain_forms(number);
        let basis = inputs.current();
        let with_basis = basis.attach_to(&short);
        let with_memo = if self.may_run_commands { inputs.attach_memo(&short) } else { None };
        let mut forms = if basis.is_empty() {
            vec![short, whole, with_basis]
        } else {
            vec![with_basis, short, whole]
        };
        forms.dedup();
        if let Some(with_memo) = with_memo {
            forms.insert(0, with_memo);
        }
        forms
    }

    /// The forms without a [basis](paxos_core::internal::CommandBasis): first without the cache
    /// buster, then with it.
    pub(super) fn plain_forms(&self, number: u32) -> [IdempotencyKey; 2] {
        let short = self.key(number, &self.short_url);
        let whole =
            if self.url == self.short_url { short.clone() } else { self.key(number, &self.url) };
        [short, whole]
    }

    fn key(&self, number: u32, url: &str) -> IdempotencyKey {
        let RequestKeys { header, method, body, .. } = self;
        // No header contains a line break, so the keys of two requests cannot collide.
        let key = if number == 0 { header.clone() } else { format!("{header}\n{number}") };
        let head = format!("{method} {url} ");
        IdempotencyKey::new(&key, &[head.as_bytes(), body].concat())
    }
}
