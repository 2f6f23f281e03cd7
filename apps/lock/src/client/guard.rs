//! A held lock that is renewed in the background.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_actors::Time;
use paxos_actors::client::uptime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::client::schedule::{RenewalSchedule, RenewalStep};
use crate::client::{AcquireError, LockClient, OpenSession};
use crate::machine::LockCommand;
use crate::machine::ids::{LockSession, Token};

/// Longest sleep between two looks at the clock. Timers of the runtime stand still while the
/// machine is suspended.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No renewal was acknowledged for ttl minus grace. Another client can get the lock after the
    /// end of the ttl.
    Silence,
    /// The service reports that the session has ended. Another client may hold the lock already.
    Gone,
}

/// A held lock. Dropping the guard releases the lock in the background, without reporting errors.
/// Use [`Guard::release`] to wait for the result.
pub struct Guard {
    hold: Arc<Hold>,
    open: Option<OpenSession>,
    lost: watch::Receiver<Option<Loss>>,
    renewing: JoinHandle<()>,
}

/// State that the guard shares with its renewal task.
struct Hold {
    client: LockClient,
    name: String,
    session: LockSession,
    token: Token,
    schedule: Mutex<RenewalSchedule>,
}

impl Guard {
    /// Starts to renew a lock that a session holds. `sent` is when the last acknowledged renewal
    /// was sent, by the clock of this machine.
    pub fn keep(open: OpenSession, name: &str, token: Token, sent: Time) -> Guard {
        let hold = Arc::new(Hold {
            client: open.client.clone(),
            name: name.to_owned(),
            session: open.session(),
            token,
            schedule: Mutex::new(RenewalSchedule::new(open.times(), sent)),
        });
        let (lost_sender, lost) = watch::channel(None);
        let renewer = hold.clone();
        let renewing = tokio::spawn(async move {
            let loss = renewer.renew().await;
            lost_sender.send_replace(Some(loss));
        });
        Guard { hold, open: Some(open), lost, renewing }
    }

    /// The fencing token. Send it with every request to the protected resource.
    pub fn token(&self) -> Token {
        self.hold.token
    }

    /// The session that holds the lock.
    pub fn session(&self) -> LockSession {
        self.hold.session
    }

    /// Resolves when the lock is lost. After [`Loss::Silence`], the grace period is left to stop
    /// all work under the lock.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + use<> {
        let mut lost = self.lost.clone();
        async move {
            let loss = lost.wait_for(Option::is_some).await.ok().and_then(|loss| *loss);
            // If the renewal task has ended, the lock is no longer renewed.
            loss.unwrap_or(Loss::Gone)
        }
    }

    /// Time left until all work under the lock must have stopped; 0 if that time has passed.
    pub fn left(&self) -> Duration {
        self.hold.schedule().left(uptime())
    }

    /// Closes the session, and waits for the acknowledgement. A command that runs once per period
    /// then counts as killed.
    ///
    /// # Errors
    /// [`AcquireError`], also if the lock was already lost.
    pub async fn close(mut self) -> Result<(), AcquireError> {
        self.renewing.abort();
        match self.open.take() {
            Some(open) => open.close().await,
            None => Ok(()),
        }
    }

    /// Takes back the start of a command that runs once per period, so that the next call may start
    /// it. Call it only if the command has certainly not run. The lock stays held.
    ///
    /// # Errors
    /// [`AcquireError`], also if the cluster runs a version of the service before 4.
    pub async fn withdraw_start(&self) -> Result<(), AcquireError> {
        let Hold { client, name, session, .. } = &*self.hold;
        let withdrawal = LockCommand::WithdrawStart { session: *session, name: name.clone() };
        client.execute(&withdrawal).await.map(drop)
    }

    /// Releases the lock and waits for the acknowledgement.
    ///
    /// # Errors
    /// [`AcquireError`], also if the lock was already lost.
    pub async fn release(self) -> Result<(), AcquireError> {
        self.renewing.abort();
        let Hold { client, name, session, token, .. } = &*self.hold;
        let release = LockCommand::Release { session: *session, name: name.clone(), token: *token };
        client.execute(&release).await?;
        self.close().await
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

impl Hold {
    /// Renews until the lock is lost.
    async fn renew(&self) -> Loss {
        loop {
            match self.next_step() {
                (_, RenewalStep::Stop) => return Loss::Silence,
                (_, RenewalStep::Wait(wait)) => sleep(wait.min(CLOCK_CHECK_INTERVAL)).await,
                (sent, RenewalStep::Renew(_)) => {
                    let renewed = tokio::select! {
                        renewed = self.client.renew(self.session) => renewed,
                        () = self.until_lost() => return Loss::Silence,
                    };
                    match renewed {
                        Ok(()) => self.schedule().acknowledge(sent),
                        Err(AcquireError::Client(error)) if error.may_be_temporary() => {
                            self.schedule().failed(uptime());
                        }
                        Err(_) => return Loss::Gone,
                    }
                }
            }
        }
    }

    /// Resolves when the lock counts as lost, because no renewal was acknowledged in time.
    async fn until_lost(&self) {
        while let (_, RenewalStep::Wait(wait) | RenewalStep::Renew(wait)) = self.next_step() {
            sleep(wait.min(CLOCK_CHECK_INTERVAL)).await;
        }
    }

    /// The current time, and the action that is due.
    fn next_step(&self) -> (Time, RenewalStep) {
        let now = uptime();
        (now, self.schedule().next_step(now))
    }

    fn schedule(&self) -> MutexGuard<'_, RenewalSchedule> {
        self.schedule.lock()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Loss::Silence => "the lock is lost: no renewal was acknowledged in time",
            Loss::Gone => "the lock is lost: its session has expired or was closed",
        })
    }
}
