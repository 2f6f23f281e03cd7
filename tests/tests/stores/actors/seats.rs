//! One actor on three kinds of state. Callers use the messages of the one in memory for all.

use std::collections::BTreeMap;

use paxos_app::{AccessContext, Context, Topic, actor, data};

/// The holder of each booked seat.
#[data]
#[derive(Default)]
pub struct Seats(BTreeMap<u32, String>);

#[data]
pub enum BookError {
    #[status(404)]
    NoSuchSeat,
    Taken {
        seat: u32,
    },
}

/// The node has a schema with this name too.
#[data]
pub struct Health {
    pub booked: usize,
}

/// The macro sees only the name of an alias.
type Booked = Result<usize, BookError>;

#[actor(name = "seats", allow = true)]
impl Seats {
    /// The seats that each holder gets.
    #[topic(allow = caller.identity == key)]
    pub const BOOKED: Topic<u32> = Topic::new("booked/");

    /// Books all these seats or none, and returns their number.
    #[command(http = "POST /holders/{holder}/seats", allow = caller.identity != "client/eve")]
    fn book(&mut self, context: &mut Context, holder: String, seats: Vec<u32>) -> Booked {
        for seat in &seats {
            Self::BOOKED.publish(context, &holder, seat);
            check(*seat, self.0.contains_key(seat))?;
        }
        self.0.extend(seats.iter().map(|seat| (*seat, holder.clone())));
        Ok(seats.len())
    }

    #[command(allow = caller.is_admin(), adds_data = false)]
    fn clear(&mut self) {
        self.0.clear();
    }

    /// The message has the name of its result.
    #[query]
    fn health(&self) -> Health {
        Health { booked: self.0.len() }
    }

    #[query(
        http = "GET /seats/{seat}",
        allow = !self.0.contains_key(seat) || caller.user().is_none()
    )]
    fn holder(&self, seat: u32) -> Result<Option<String>, BookError> {
        check(seat, false).map(|()| self.0.get(&seat).cloned())
    }

    #[query(http = "GET /seats/caller")]
    fn who(&self, caller: &AccessContext) -> String {
        caller.identity.to_owned()
    }

    /// The booked seats.
    #[gauge]
    fn booked(&self) -> usize {
        self.0.len()
    }
}

fn check(seat: u32, is_taken: bool) -> Result<(), BookError> {
    match seat {
        100.. => Err(BookError::NoSuchSeat),
        _ if is_taken => Err(BookError::Taken { seat }),
        _ => Ok(()),
    }
}

/// Each `book` writes its first seats before it fails at a later one.
pub mod on_keys {
    use paxos_kv::{KvReader, KvStore, KvTransaction, OnDisk, Rollback, ServiceRefusal};

    use super::*;

    pub struct Seats;

    pub type Service = OnDisk<KvStore<Seats>>;

    #[actor(name = "seats", store = KvStore, allow = true)]
    impl Seats {
        #[command(allow = caller.identity != "client/eve")]
        fn book(
            keys: &mut KvTransaction,
            context: &mut Context,
            holder: String,
            seats: Vec<u32>,
        ) -> Result<usize, Rollback<BookError>> {
            for seat in &seats {
                super::Seats::BOOKED.publish(context, &holder, seat);
                check(*seat, keys.get(seat.to_string())?.is_some()).map_err(Rollback::with)?;
                keys.put_as(seat.to_string(), &holder)?;
            }
            Ok(seats.len())
        }

        #[query(allow = reader.get(seat.to_string())?.is_none() || caller.user().is_none())]
        fn holder(keys: &KvReader, seat: u32) -> Result<Option<String>, Rollback<BookError>> {
            check(seat, false).map_err(Rollback::with)?;
            Ok(keys.get_as(seat.to_string())?)
        }

        #[gauge]
        fn booked(keys: &KvReader) -> Result<usize, ServiceRefusal> {
            Ok(keys.prefix("").count())
        }
    }
}

pub mod on_sqlite {
    use paxos_sqlite::{
        OnDisk, Rollback, ServiceRefusal, SqlReader, SqlStore, SqlTransaction, params,
    };

    use super::*;

    pub struct Seats;

    pub type Service = OnDisk<SqlStore<Seats>>;

    fn holder_of(sql: &SqlReader, seat: u32) -> Result<Option<String>, ServiceRefusal> {
        let find = "SELECT holder FROM seats WHERE seat = ?";
        Ok(sql.query(find, params![seat], |row| row.get(0))?.pop())
    }

    #[actor(name = "seats", store = SqlStore, allow = true)]
    impl Seats {
        #[hook]
        fn migrate(sql: &SqlTransaction, _: u32) -> Result<(), ServiceRefusal> {
            let table =
                "CREATE TABLE seats (seat INTEGER PRIMARY KEY, holder CHECK (holder != ''))";
            sql.execute(table, params![])?;
            Ok(())
        }

        #[command(allow = caller.identity != "client/eve")]
        fn book(
            sql: &SqlTransaction,
            context: &mut Context,
            holder: String,
            seats: Vec<u32>,
        ) -> Result<usize, Rollback<BookError>> {
            for seat in &seats {
                super::Seats::BOOKED.publish(context, &holder, seat);
                check(*seat, holder_of(sql, *seat)?.is_some()).map_err(Rollback::with)?;
                sql.execute("INSERT INTO seats VALUES (?, ?)", params![seat, holder])?;
            }
            Ok(seats.len())
        }

        #[query(allow = holder_of(reader, *seat)?.is_none() || caller.user().is_none())]
        fn holder(sql: &SqlReader, seat: u32) -> Result<Option<String>, Rollback<BookError>> {
            check(seat, false).map_err(Rollback::with)?;
            Ok(holder_of(sql, seat)?)
        }

        #[gauge]
        fn booked(sql: &SqlReader) -> Result<u32, ServiceRefusal> {
            Ok(sql.query_row("SELECT count(*) FROM seats", params![], |row| row.get(0))?)
        }
    }
}
