//! The same methods on three kinds of state. A caller can use the messages of any of them.
#![allow(missing_docs, reason = "the three modules differ only in their state")]

/// `$numbers` gives the [`Numbers`](super::Numbers) in the parameter `$state`.
macro_rules! agenda {
    ($store:ident, $state:ident: $of_type:ty, $numbers:expr, $($own:tt)*) => {
        #[actor(name = "agenda", store = $store)]
        impl Agenda {
            #[outbox]
            const MAILS: Outbox<Mail> = MAILS;

            #[command]
            fn put($state: $of_type, key: u64, value: u64) -> Stored<()> {
                $numbers.insert(key, value)
            }

            #[command]
            fn plan(
                $state: $of_type,
                context: &mut Context,
                token: u64,
                delay: Delay,
                declines: bool,
            ) -> Result<(), Rollback<Declined>> {
                let not_before = delay.now(context) + delay.duration();
                let Scheduled(id) = delay.send(context, calls::Ring { token, delay, not_before });
                $numbers.insert(token, id)?;
                if declines {
                    MAILS.put(context, &Mail { token, text: "declined".to_owned() });
                    return Err(Rollback::with(Declined));
                }
                Ok(())
            }

            #[command(adds_data = false)]
            fn cancel($state: $of_type, context: &mut Context, token: u64) -> Stored<bool> {
                cancel(&mut $numbers, context, token)
            }

            #[command(internal)]
            fn ring(
                $state: $of_type,
                context: &mut Context,
                token: u64,
                delay: Delay,
                not_before: Duration,
            ) -> Stored<()> {
                let is_early = delay.now(context) < not_before;
                ring(&mut $numbers, context, token, is_early)
            }

            #[command]
            fn put_later(context: &mut Context, count: u64, delay: Delay) -> Stored<u64> {
                let put = |value| delay.send(context, calls::Put { key: value % 1000, value }).0;
                Ok((0..count).map(put).max().unwrap_or(0))
            }

            #[command]
            fn mail(context: &mut Context, count: u64, text: String) -> Stored<u64> {
                let put = |token| MAILS.put(context, &Mail { token, text: text.clone() });
                Ok((0..count).map(put).max().unwrap_or(0))
            }

            #[command]
            fn crash_later(context: &mut Context, count: u64, unless: String) -> Stored<()> {
                for key in 0..count {
                    let crash = calls::Crash { key, unless: unless.clone() };
                    context.send_after(Duration::ZERO, crash);
                }
                Ok(())
            }

            #[command(internal)]
            fn crash($state: $of_type, key: u64, unless: String) -> Stored<()> {
                crash_unless(&unless);
                $numbers.insert(key, 0)
            }

            $($own)*
        }
    };
}

pub mod in_memory {
    use std::collections::BTreeMap;

    use paxos_app::actor;

    use super::super::*;

    #[data]
    #[derive(Default)]
    pub struct Agenda(BTreeMap<u64, u64>);

    #[actor(name = "agenda")]
    impl Agenda {
        #[outbox]
        const MAILS: Outbox<Mail> = MAILS;

        /// A plain command.
        #[command]
        fn put(&mut self, key: u64, value: u64) {
            self.0.insert(key, value);
        }

        /// Makes an appointment, which sends a mail when it is due.
        #[command]
        fn plan(
            &mut self,
            context: &mut Context,
            token: u64,
            delay: Delay,
            declines: bool,
        ) -> Result<(), Declined> {
            let not_before = delay.now(context) + delay.duration();
            let Scheduled(id) = delay.send(context, calls::Ring { token, delay, not_before });
            if declines {
                MAILS.put(context, &Mail { token, text: "declined".to_owned() });
                return Err(Declined);
            }
            self.0.insert(token, id);
            Ok(())
        }

        /// Returns whether the appointment was still open.
        #[command(adds_data = false)]
        fn cancel(&mut self, context: &mut Context, token: u64) -> bool {
            cancel(self, context, token).expect("memory does not fail")
        }

        #[command(internal)]
        fn ring(&mut self, context: &mut Context, token: u64, delay: Delay, not_before: Duration) {
            let is_early = delay.now(context) < not_before;
            ring(self, context, token, is_early).expect("memory does not fail");
        }

        /// Schedules plain commands, and returns the id of the last one.
        #[command]
        fn put_later(&mut self, context: &mut Context, count: u64, delay: Delay) -> u64 {
            let put = |value| delay.send(context, calls::Put { key: value % 1000, value }).0;
            (0..count).map(put).max().unwrap_or(0)
        }

        /// Puts effects, and returns the id of the last one.
        #[command]
        fn mail(&mut self, context: &mut Context, count: u64, text: String) -> u64 {
            let put = |token| MAILS.put(context, &Mail { token, text: text.clone() });
            (0..count).map(put).max().unwrap_or(0)
        }

        /// Schedules messages that panic unless this file exists.
        #[command]
        fn crash_later(&mut self, context: &mut Context, count: u64, unless: String) {
            for key in 0..count {
                context.send_after(Duration::ZERO, calls::Crash { key, unless: unless.clone() });
            }
        }

        #[command(internal)]
        fn crash(&mut self, key: u64, unless: String) {
            crash_unless(&unless);
            self.0.insert(key, 0);
        }

        /// The number of keys.
        #[query]
        fn count(&self) -> u32 {
            self.0.len() as u32
        }
    }

    impl Numbers for Agenda {
        fn insert(&mut self, key: u64, value: u64) -> Stored<()> {
            self.0.insert(key, value);
            Ok(())
        }

        fn remove(&mut self, key: u64) -> Stored<Option<u64>> {
            Ok(self.0.remove(&key))
        }
    }
}

pub mod on_keys {
    use paxos_app::{OnDisk, Rollback, actor};
    use paxos_kv::{KvReader, KvStore, KvTransaction};

    use super::super::*;

    pub struct Agenda;

    pub type Service = OnDisk<KvStore<Agenda>>;

    agenda! {
        KvStore, keys: &mut KvTransaction, Keys(keys),

        #[query]
        fn count(keys: &KvReader) -> Stored<u32> {
            Ok(keys.prefix("").count() as u32)
        }
    }

    struct Keys<'a>(&'a mut KvTransaction);

    impl Numbers for Keys<'_> {
        fn insert(&mut self, key: u64, value: u64) -> Stored<()> {
            self.0.put_as(key.to_be_bytes(), &value)
        }

        fn remove(&mut self, key: u64) -> Stored<Option<u64>> {
            let value = self.0.get_as(key.to_be_bytes())?;
            self.0.delete(key.to_be_bytes());
            Ok(value)
        }
    }
}

pub mod on_sqlite {
    use paxos_app::{OnDisk, Rollback, actor};
    use paxos_sqlite::{SqlReader, SqlStore, SqlTransaction, params};

    use super::super::*;

    pub struct Agenda;

    pub type Service = OnDisk<SqlStore<Agenda>>;

    agenda! {
        SqlStore, sql: &SqlTransaction, Rows(sql),

        #[hook]
        fn migrate(sql: &SqlTransaction, _: u32) -> Stored<()> {
            sql.execute("CREATE TABLE numbers (key INTEGER PRIMARY KEY, value)", params![])?;
            Ok(())
        }

        #[query]
        fn count(sql: &SqlReader) -> Stored<u32> {
            Ok(sql.query_row("SELECT count(*) FROM numbers", params![], |row| row.get(0))?)
        }
    }

    struct Rows<'a, 'b>(&'a SqlTransaction<'b>);

    impl Numbers for Rows<'_, '_> {
        fn insert(&mut self, key: u64, value: u64) -> Stored<()> {
            let replace = "REPLACE INTO numbers VALUES (?, ?)";
            self.0.execute(replace, params![key as i64, value as i64])?;
            Ok(())
        }

        fn remove(&mut self, key: u64) -> Stored<Option<u64>> {
            let delete = "DELETE FROM numbers WHERE key = ? RETURNING value";
            let mut values: Vec<i64> =
                self.0.query(delete, params![key as i64], |row| row.get(0))?;
            Ok(values.pop().map(|value| value as u64))
        }
    }
}
