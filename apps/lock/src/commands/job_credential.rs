//! The credential that a job gets in the place of the secret, so that it can call `lock`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use paxos_actors::client::{ClusterSecret, Credentials, Variables};
use tempfile::NamedTempFile;

/// The name of the client.
const NAME: &str = "lock-run";

/// A copy of the credential is valid for this long.
const LIFE: Duration = Duration::from_hours(1);

/// A job can run for any time, so its file gets a new credential this often.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(10);

/// Issues the credentials of `lock run` and of its job.
pub struct JobIssuer {
    secret: ClusterSecret,
}

/// A private file with a current credential. Dropping this value removes the file.
pub struct CredentialFile {
    path: PathBuf,
    stop: Sender<()>,
    /// A disk that does not answer must not delay the renewals of the lock.
    renewal: Option<JoinHandle<()>>,
}

impl JobIssuer {
    /// `None` unless a client with the variables of this process would use the secret. An invalid
    /// secret also gives `None`: the client of `lock run` reports it if it needs it.
    pub fn from_env() -> Option<Self> {
        let is_set = |name| Variables::ENVIRONMENT.text(name).is_some();
        if !is_set("PAXOS_PEERS") || is_set("PAXOS_CREDENTIAL") || is_set("PAXOS_CREDENTIAL_FILE") {
            return None;
        }
        let secret = ClusterSecret::from_variables(Variables::ENVIRONMENT).ok()??;
        Some(JobIssuer { secret })
    }

    /// Credentials for this process. They have the identity of the job, because only the owner of
    /// a session can renew or close it.
    ///
    /// # Errors
    /// If the system provides no randomness.
    pub fn own_credentials(&self) -> anyhow::Result<Credentials> {
        Ok(self.secret.client(NAME)?)
    }

    /// Creates the file for the job among the temporary files.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn into_file(self) -> anyhow::Result<CredentialFile> {
        let file = self.issue()?.into_temp_path();
        let path = file.to_path_buf();
        let (stop, stopped) = channel();
        let renew_until_stopped = move || {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The next attempt comes in time, and the job warns before its credential expires.
                self.renew(&file).ok();
            }
        };
        let renewal = Some(thread::Builder::new().spawn(renew_until_stopped)?);
        Ok(CredentialFile { path, stop, renewal })
    }

    fn renew(&self, path: &Path) -> anyhow::Result<()> {
        self.issue()?.persist(path)?;
        Ok(())
    }

    /// A new file with a new credential. Only its owner can read it.
    fn issue(&self) -> anyhow::Result<NamedTempFile> {
        let credentials = self.secret.brief_client(NAME, LIFE)?;
        let mut file = NamedTempFile::with_prefix("lock-run-")?;
        writeln!(file, "{}", credentials.to_line())?;
        Ok(file)
    }
}

impl CredentialFile {
    /// The value of `PAXOS_CREDENTIAL_FILE`.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for CredentialFile {
    fn drop(&mut self) {
        // The thread owns the file, and removes it when it ends.
        self.stop.send(()).ok();
        if let Some(renewal) = self.renewal.take() {
            renewal.join().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_renewal_replaces_the_short_credential_before_it_warns() {
        let secret = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";
        let issuer = JobIssuer { secret: secret.parse().unwrap() };
        let file = issuer.issue().unwrap().into_temp_path();
        let read = || Credentials::from_line(&fs::read_to_string(&file).unwrap()).unwrap();
        let first = read();
        issuer.renew(&file).unwrap();
        assert_ne!(read().report().serial, first.report().serial);
        let expiry = SystemTime::UNIX_EPOCH + Duration::from_secs(first.report().expires_s);
        let left = expiry.duration_since(SystemTime::now()).unwrap();
        // A short credential warns in the last quarter of its life.
        assert!(2 * RENEWAL_INTERVAL + LIFE / 4 < left && left <= LIFE, "{left:?}");
    }
}
