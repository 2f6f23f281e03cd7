//! The service, on the ready store of ordered keys.

use std::ops::Bound;

use paxos_actors::{Context, Encoding};
use paxos_kv::{KvReader, KvService, KvTransaction, QueryContext, ServiceRefusal};

use crate::messages::{ENTRY_MAX, StoreCommand, StoreQuery, StoreReply, VERSION};

#[non_exhaustive]
pub struct Entries;

impl KvService for Entries {
    const NAME: &'static str = "disk_kv";
    const VERSION: u32 = VERSION;
    const ENCODING: Encoding = Encoding::Compact;
    type Command = StoreCommand;
    type Reply = StoreReply;
    type Query = StoreQuery;
    type Answer = Vec<(String, String)>;

    fn apply(
        keys: &mut KvTransaction,
        context: &mut Context<'_>,
        command: StoreCommand,
    ) -> Result<StoreReply, ServiceRefusal> {
        let (key, value) = match command {
            StoreCommand::Put { key, value } => (key, Some(value)),
            StoreCommand::Append { key, value } => {
                let value = text(keys, &key)?.unwrap_or_default() + &value;
                (key, Some(value))
            }
            StoreCommand::Delete { key } => (key, None),
            StoreCommand::CompareAndSet { key, expected, value } => match text(keys, &key)? {
                present if present == expected => (key, value),
                present => return Ok(StoreReply::Differs { present }),
            },
        };
        match value {
            Some(value) if key.len() + value.len() > ENTRY_MAX => {
                return StoreReply::TooLarge.in_version(context.version);
            }
            Some(value) => keys.put(key, value)?,
            None => keys.delete(key),
        }
        Ok(StoreReply::Done)
    }

    fn query(
        keys: &KvReader,
        _: &QueryContext,
        query: StoreQuery,
    ) -> Result<Self::Answer, ServiceRefusal> {
        match query {
            StoreQuery::Get { key } => {
                Ok(Vec::from_iter(text(keys, &key)?.map(|value| (key, value))))
            }
            StoreQuery::Range { from, to, limit } => {
                let range = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
                let texts = |(key, value)| Ok((String::from_utf8(key)?, String::from_utf8(value)?));
                keys.page(range, limit)?.entries.into_iter().map(texts).collect()
            }
        }
    }

    fn adds_data(command: &StoreCommand) -> bool {
        command.adds_data()
    }
}

fn text(keys: &KvReader, key: &str) -> Result<Option<String>, ServiceRefusal> {
    Ok(keys.get(key)?.map(String::from_utf8).transpose()?)
}
