//! How load tests use the service.

use load::CountingService;

use crate::machine::{Answer, CounterCommand, CounterError, CounterService, Query};

impl CountingService for CounterService {
    fn increment(counter: &str) -> CounterCommand {
        CounterCommand::Incr { name: counter.to_owned(), by: 1 }
    }

    fn new_value(reply: Result<u64, CounterError>) -> Option<u64> {
        reply.ok()
    }

    fn read(counter: &str) -> Query {
        Query::Get { name: counter.to_owned() }
    }

    fn read_value(answer: Answer) -> Option<u64> {
        match answer {
            Answer::Value(value) => Some(value),
            Answer::Page(_) => None,
        }
    }
}
