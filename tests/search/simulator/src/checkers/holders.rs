//! A client that holds a lock by its own clock must really hold it. A store that compares fencing
//! tokens must never reject the token of such a client.

use std::collections::BTreeMap;

use paxos_core::Time;

/// By its own clock, a client holds this lock with this grant until the given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockClaim {
    /// The number of the lock.
    pub lock: u64,
    /// The session that holds it.
    pub session: u64,
    /// The token of the grant.
    pub token: u64,
    /// The end of the claim, in simulated time.
    pub until: Time,
}

/// Checks the claims of clients.
#[derive(Debug)]
pub struct Holders {
    /// Whether all clocks stay within the drift that the session terms allow. Otherwise the service
    /// promises nothing about claims, and only the order of the tokens is checked.
    accurate_clocks: bool,
    claims: BTreeMap<usize, Vec<LockClaim>>,
    /// The highest token that the store of each lock has received.
    newest: BTreeMap<u64, u64>,
    /// The number of tokens that stores have rejected.
    rejected: u64,
}

impl Holders {
    /// Creates a checker. If `accurate_clocks` is false, clocks can drift too much, and claims
    /// are not checked.
    pub fn new(accurate_clocks: bool) -> Self {
        Holders { accurate_clocks, claims: BTreeMap::new(), newest: BTreeMap::new(), rejected: 0 }
    }

    /// A client now has these claims and no others. `is_held` says whether the session of a claim
    /// holds the lock with its token.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_claims(
        &mut self,
        now: Time,
        client: usize,
        claims: &[LockClaim],
        is_held: impl Fn(&LockClaim) -> bool,
    ) -> Result<(), String> {
        self.claims.insert(client, claims.to_vec());
        let is_wrong =
            |claim: &&LockClaim| self.accurate_clocks && claim.until > now && !is_held(claim);
        match claims.iter().find(is_wrong) {
            Some(claim) => {
                Err(format!("locks: client {client} has {claim:?}, but does not hold the lock"))
            }
            None => Ok(()),
        }
    }

    /// A grant has expired: its holder did not release the lock.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_expiry(&self, now: Time, lock: u64, session: u64) -> Result<(), String> {
        let is_for_grant = |claim: &LockClaim| (claim.lock, claim.session) == (lock, session);
        let is_still_valid =
            |claim: &LockClaim| self.accurate_clocks && is_for_grant(claim) && claim.until > now;
        match self.claims.iter().find(|(_, claims)| claims.iter().any(is_still_valid)) {
            Some((client, claims)) => Err(format!(
                "locks: client {client} loses lock {lock}, but still claims {claims:?}"
            )),
            None => Ok(()),
        }
    }

    /// A client sends the token of its grant to the store that the lock protects. Returns whether
    /// the store accepts it: the store rejects a token lower than an earlier one.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn use_token(
        &mut self,
        client: usize,
        (lock, token): (u64, u64),
        is_claimed: bool,
    ) -> Result<bool, String> {
        let newest = self.newest.entry(lock).or_default();
        let accepted = token >= *newest;
        *newest = token.max(*newest);
        self.rejected += u64::from(!accepted);
        if accepted || !is_claimed || !self.accurate_clocks {
            return Ok(accepted);
        }
        Err(format!(
            "locks: client {client} claims lock {lock} with grant {token}, but the store has seen \
             {newest}"
        ))
    }

    /// The number of tokens that stores have rejected.
    pub fn rejected(&self) -> u64 {
        self.rejected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: LockClaim = LockClaim { lock: 1, session: 3, token: 7, until: Time(10) };

    #[test]
    fn a_claim_must_be_true_if_clocks_are_accurate() {
        let mut checker = Holders::new(true);
        assert!(checker.check_claims(Time(1), 0, &[CLAIM], |_| true).is_ok());
        assert!(checker.check_expiry(Time(10), 1, 3).is_ok(), "the claim has ended");
        assert!(
            checker.check_expiry(Time(9), 1, 4).is_ok()
                && checker.check_expiry(Time(9), 2, 3).is_ok()
        );
        assert!(checker.check_expiry(Time(9), 1, 3).is_err());
        let two = [LockClaim { lock: 2, ..CLAIM }, CLAIM];
        assert!(checker.check_claims(Time(1), 0, &two, |claim| claim.lock == 2).is_err());
        assert!(checker.check_claims(Time(1), 0, &[CLAIM], |_| false).is_err());
        assert!(
            checker.check_claims(Time(10), 0, &[CLAIM], |_| false).is_ok(),
            "the claim has ended"
        );
        assert!(checker.check_claims(Time(1), 0, &[], |_| false).is_ok());
        assert!(checker.check_expiry(Time(9), 1, 3).is_ok(), "the client has no claim");
        let mut checker = Holders::new(false);
        assert!(checker.check_claims(Time(1), 0, &[CLAIM], |_| false).is_ok());
        assert!(checker.check_expiry(Time(9), 1, 3).is_ok());
    }

    #[test]
    fn a_store_rejects_lower_tokens_but_never_the_token_of_a_claim() {
        let mut checker = Holders::new(true);
        for (token, is_claimed, accepted) in [(7, true, true), (7, false, true), (9, true, true)] {
            assert_eq!(checker.use_token(0, (1, token), is_claimed), Ok(accepted));
        }
        assert_eq!(checker.use_token(0, (1, 7), false), Ok(false));
        assert_eq!(checker.use_token(0, (2, 7), true), Ok(true), "the token of another lock");
        assert_eq!(checker.rejected(), 1);
        assert!(checker.use_token(0, (1, 8), true).is_err());
        assert_eq!(Holders::new(false).use_token(0, (1, 8), true), Ok(true));
    }
}
