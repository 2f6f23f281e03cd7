//! Collects the answers that a client receives during one HTTP request, and replays those of an
//! earlier attempt.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{CommandBasis, ReadMemo, RecordedRead};
use paxos_core::{IdempotencyKey, ReadLevel};
use tokio::sync::OnceCell;

use super::{Client, ClientError, Read, ReadSource};

/// The [basis](CommandBasis) of the next command of a request. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedBasis {
    inputs: Arc<Mutex<RequestInputs>>,
    /// The caller can fetch its memo, which must not reveal answers to another identity.
    has_other_identity: bool,
}

#[derive(Debug, Default)]
struct RequestInputs {
    basis: CommandBasis,
    memo: ReadMemo,
    earlier: Option<Arc<EarlierReads>>,
    /// See [`SharedBasis::has_missed_memo`].
    has_missed_memo: bool,
}

/// What an earlier attempt has read before the command with this key. The first query fetches it.
#[derive(Debug)]
struct EarlierReads {
    key: IdempotencyKey,
    /// `None` if the cluster had no memo.
    memo: OnceCell<Option<Mutex<ReadMemo>>>,
}

impl SharedBasis {
    /// Adds an input other than a query.
    pub fn add(&self, value: &[u8]) {
        let mut inputs = self.inputs.lock();
        let number = inputs.basis.begin();
        inputs.basis.complete(number, value);
    }

    /// All inputs so far.
    pub fn current(&self) -> CommandBasis {
        self.inputs.lock().basis
    }

    /// Begins the memo of the next command. If a command has run under the key `replay`, queries
    /// get the answers in its memo.
    pub fn begin_memo(&self, replay: Option<IdempotencyKey>) {
        let mut inputs = self.inputs.lock();
        inputs.memo = ReadMemo::default();
        inputs.has_missed_memo = false;
        inputs.earlier = replay.map(|key| Arc::new(EarlierReads { key, memo: OnceCell::new() }));
    }

    /// Whether a query since [`Self::begin_memo`] had no memo to replay. Another attempt may have
    /// stored one later.
    pub fn has_missed_memo(&self) -> bool {
        self.inputs.lock().has_missed_memo
    }

    /// The same key with the [basis](CommandBasis) and the memo; `None` if the memo is empty.
    pub fn attach_memo(&self, key: &IdempotencyKey) -> Option<IdempotencyKey> {
        let inputs = self.inputs.lock();
        inputs.memo.attach_to(key, inputs.basis)
    }

    /// A client that adds the answer to each of its queries, as its clones do.
    pub fn observe(&self, client: Client) -> Client {
        Client { basis: Some(self.clone()), ..client }
    }

    /// The same [basis](CommandBasis) for a client with another identity. Its reads are never
    /// stored or replayed.
    pub(super) fn for_other_identity(&self) -> Self {
        SharedBasis { inputs: self.inputs.clone(), has_other_identity: true }
    }

    /// Replays or runs a query, and adds its answer. A replayed read keeps its first number,
    /// because that attempt may have had failed reads, or another order of concurrent ones.
    pub(super) async fn query(
        &self,
        client: &Client,
        query: Bytes,
        level: ReadLevel,
    ) -> Result<Read<Bytes>, ClientError> {
        let number = self.inputs.lock().basis.begin();
        if self.has_other_identity {
            let read = client.ask_query(query, level).await?;
            self.inputs.lock().basis.complete(number, &read.answer);
            return Ok(read);
        }
        let read = match self.replay(client, &query).await? {
            Some(read) => read,
            None => {
                let Read { answer, source } = client.ask_query(query.clone(), level).await?;
                let ReadSource { level, next, behind_ms } = source;
                RecordedRead { number, answer, level, next, behind_ms }
            }
        };
        let mut inputs = self.inputs.lock();
        inputs.basis.complete(read.number, &read.answer);
        inputs.memo.record(&query, &read);
        let RecordedRead { answer, level, next, behind_ms, .. } = read;
        Ok(Read { answer, source: ReadSource { level, next, behind_ms } })
    }

    async fn replay(
        &self,
        client: &Client,
        query: &[u8],
    ) -> Result<Option<RecordedRead>, ClientError> {
        let earlier = self.inputs.lock().earlier.clone();
        if let Some(earlier) = &earlier
            && let Some(memo) = earlier.memo.get_or_try_init(|| earlier.fetch(client)).await?
        {
            return Ok(memo.lock().take(query));
        }
        self.inputs.lock().has_missed_memo = true;
        Ok(None)
    }
}

impl EarlierReads {
    /// A failure fails the query. With the present state, the route could decide otherwise, and its
    /// sender would lose the first answer.
    async fn fetch(&self, client: &Client) -> Result<Option<Mutex<ReadMemo>>, ClientError> {
        let read = client.ask_query(ReadMemo::lookup(&self.key), ReadLevel::Linearizable).await?;
        let memo = ReadMemo::from_answer(&self.key, &read.answer);
        Ok((!memo.is_empty()).then(|| Mutex::new(memo)))
    }
}
