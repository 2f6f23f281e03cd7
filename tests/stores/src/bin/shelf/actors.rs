//! The same methods on three kinds of state. A caller can use the messages of any of them.

use std::time::Duration;

use paxos_app::{Context, Outbox, ServiceRefusal, Topic, actor};

/// The outbox of all three actors.
pub(crate) const MAILS: Outbox<(String, String)> = Outbox::new("mails");

/// A scheduled message is due after this time.
const DELAY: Duration = Duration::from_millis(30);

type Stored<T> = Result<T, ServiceRefusal>;

pub(crate) mod in_memory {
    use std::collections::BTreeMap;

    use paxos_app::data;

    use super::*;

    #[data]
    #[derive(Default)]
    pub(crate) struct Shelf(BTreeMap<String, String>);

    #[actor(name = "shelf")]
    impl Shelf {
        #[topic]
        pub(crate) const NEWS: Topic<String> = Topic::new("news");

        #[outbox]
        const MAILS: Outbox<(String, String)> = MAILS;

        #[command]
        fn put(&mut self, key: String, value: String) {
            self.0.insert(key, value);
        }

        #[command]
        fn remind(&mut self, context: &mut Context, key: String, value: String) {
            context.send_after(DELAY, calls::Put { key, value });
        }

        #[command]
        fn mail(&mut self, context: &mut Context, key: String, value: String) {
            MAILS.put(context, &(key, value));
        }

        #[command]
        fn announce(&mut self, context: &mut Context, count: u32, value: String) {
            for _ in 0..count {
                Self::NEWS.publish(context, "", &value);
            }
        }

        #[query]
        fn get(&self, key: String) -> Option<String> {
            self.0.get(&key).cloned()
        }
    }
}

pub(crate) mod on_keys {
    use paxos_app::OnDisk;
    use paxos_kv::{KvReader, KvStore, KvTransaction};

    use super::*;

    pub(crate) struct Shelf;

    pub(crate) type Service = OnDisk<KvStore<Shelf>>;

    #[actor(name = "shelf", store = KvStore)]
    impl Shelf {
        #[outbox]
        const MAILS: Outbox<(String, String)> = MAILS;

        #[command]
        fn put(keys: &mut KvTransaction, key: String, value: String) -> Stored<()> {
            keys.put_as(key, &value)
        }

        #[command]
        fn remind(context: &mut Context, key: String, value: String) -> Stored<()> {
            context.send_after(DELAY, calls::Put { key, value });
            Ok(())
        }

        #[command]
        fn mail(context: &mut Context, key: String, value: String) -> Stored<()> {
            MAILS.put(context, &(key, value));
            Ok(())
        }

        #[query]
        fn get(keys: &KvReader, key: String) -> Stored<Option<String>> {
            keys.get_as(&key)
        }
    }
}

pub(crate) mod on_sqlite {
    use paxos_app::OnDisk;
    use paxos_sqlite::{SqlReader, SqlStore, SqlTransaction, params};

    use super::*;

    pub(crate) struct Shelf;

    pub(crate) type Service = OnDisk<SqlStore<Shelf>>;

    #[actor(name = "shelf", store = SqlStore)]
    impl Shelf {
        #[outbox]
        const MAILS: Outbox<(String, String)> = MAILS;

        #[hook]
        fn migrate(sql: &SqlTransaction, _: u32) -> Stored<()> {
            sql.execute("CREATE TABLE shelf (key TEXT PRIMARY KEY, value TEXT)", params![])?;
            Ok(())
        }

        #[command]
        fn put(sql: &SqlTransaction, key: String, value: String) -> Stored<()> {
            sql.execute("REPLACE INTO shelf VALUES (?, ?)", params![key, value])?;
            Ok(())
        }

        #[command]
        fn remind(context: &mut Context, key: String, value: String) -> Stored<()> {
            context.send_after(DELAY, calls::Put { key, value });
            Ok(())
        }

        #[command]
        fn mail(context: &mut Context, key: String, value: String) -> Stored<()> {
            MAILS.put(context, &(key, value));
            Ok(())
        }

        #[query]
        fn get(sql: &SqlReader, key: String) -> Stored<Option<String>> {
            let select = "SELECT value FROM shelf WHERE key = ?";
            Ok(sql.query(select, params![key], |row| row.get(0))?.pop())
        }
    }
}
