//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports these names, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]
#![allow(non_upper_case_globals, reason = "constants replace renamed variants")]

use paxos_actors::client::ReadLevel;
use paxos_core::Time;
use paxos_net::{ClientError, Read};

use crate::client::OpenSession;
use crate::{
    AcquireError, AcquireOptions, Answer, LockClient, LockMode, LockService, LockServiceError,
    LockSession, Query, SessionTimes, Token, Wait,
};

pub use crate::{LockServiceError as Refusal, LockState as Standing};

#[deprecated(note = "use `SessionTimes`")]
pub type Terms = crate::SessionTimes;

#[deprecated]
pub mod refusal {
    pub use crate::LockServiceError as Refusal;
}

#[deprecated]
pub mod terms {
    pub use crate::{LockSession, Terms, Token};
}

pub(crate) mod in_client {
    #[deprecated(note = "use `client::OpenSession`")]
    pub type Open = crate::client::OpenSession;
}

pub(crate) mod in_event {
    pub use crate::event::LockEvent as Event;
}

pub(crate) mod in_machine {
    pub use crate::LockState as Standing;

    #[deprecated(note = "use `machine::HolderView`")]
    pub type Holding = crate::machine::HolderView;

    #[deprecated(note = "use `machine::WaiterView`")]
    pub type Standby = crate::machine::WaiterView;
}

impl LockClient {
    #[deprecated(note = "use `open` and `acquire_in`")]
    pub async fn take(
        &self,
        name: &str,
        options: AcquireOptions,
    ) -> Result<(OpenSession, Token, Time), AcquireError> {
        let open = self.open(options.times).await?;
        match self.acquire_in(&open, name, options).await {
            Ok((token, sent)) => Ok((open, token, sent)),
            Err(error) => {
                // The session expires by itself if this fails.
                open.close().await.ok();
                Err(error)
            }
        }
    }

    #[deprecated(note = "use `acquire_in`")]
    pub async fn turn(
        &self,
        open: &OpenSession,
        name: &str,
        wait: Wait,
    ) -> Result<(Token, Time), AcquireError> {
        let options =
            AcquireOptions { times: open.times(), wait, mode: LockMode::Exclusive, period: None };
        self.acquire_in(open, name, options).await
    }

    #[deprecated(note = "use `show`, `list` or `queue`")]
    pub async fn ask(&self, query: &Query, level: ReadLevel) -> Result<Read<Answer>, ClientError> {
        self.client().query_as::<LockService>(query, level).await
    }
}

impl OpenSession {
    #[deprecated(note = "use `times`")]
    pub fn terms(&self) -> SessionTimes {
        self.times()
    }

    #[deprecated(note = "use `detach`")]
    pub fn leave(self) -> LockSession {
        self.detach()
    }
}

impl LockServiceError {
    #[deprecated(note = "use `BadTimes`")]
    pub const BadTerms: Self = Self::BadTimes;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use paxos_actors::service::SessionId;
    use paxos_core::{Context, Slot, StateMachine};

    use super::*;
    use crate::{ClientInfo, Command};

    #[test]
    fn the_old_hooks_extend_and_expire_a_session() {
        let mut service = LockService::default();
        let mut events = Vec::new();
        let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/ada", &mut events);
        let times = AcquireOptions::default().times;
        let client = ClientInfo::of_this_process("");
        service.apply(&mut context, Command::Open { times, client }).unwrap();
        let first = service.due().unwrap();

        context.time = context.time.after(Duration::from_secs(1));
        service.led(&mut context);
        assert!(service.due() > Some(first));

        context.time = service.due().unwrap();
        service.wake(&mut context);
        assert_eq!(service.due(), None);
    }
}
