//! A state in a database. Commits make it durable, and only a peer or an operator needs an export.
//!
//! The apply actor commits, and lends views to the snapshot store, which exports them. The export
//! actor records what is durable. So a commit never waits behind an export.

pub(crate) mod commits;
pub(crate) mod exports;
pub(crate) mod folder;
mod heads;
mod query_pool;
mod removals;
pub(crate) mod retention;
pub(crate) mod transfer;
pub(crate) mod views;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use paxos_core::internal::{SnapshotSchedule, StateHash, is_for_replica, marks};
use paxos_core::{Slot, Time};

use self::commits::Committer;
use self::exports::ExportInput;
use self::folder::database_of;
use self::query_pool::{QueryPool, ReadState};
use self::views::ViewLender;
use super::{NodeStore, StoreRules};
use crate::applier::store::{OfferedQueries, StateStore};
use crate::database::progress::ProgressScope;
use crate::runtime::messages::{PooledAnswers, QueryGroup};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{AnyReplica, ApplyError, BoxedReplica};

/// The database as the apply actor sees it.
pub(crate) struct DatabaseStore {
    /// `None` if queries run between commands.
    pool: Option<QueryPool>,
    committer: Committer,
    views: ViewLender,
    router: SharedRouter,
}

impl DatabaseStore {
    pub(crate) fn new(
        replica: &mut dyn AnyReplica,
        committer: Committer,
        views: ViewLender,
        gateway: Recipient<PooledAnswers>,
        router: SharedRouter,
    ) -> Self {
        let has_reader = database_of(replica).reader().is_some();
        let pool = has_reader.then(|| {
            QueryPool::new(committer.folder.clone(), committer.has_threads, gateway, router.clone())
        });
        committer.measure_space(replica, &router);
        DatabaseStore { pool, committer, views, router }
    }

    pub(crate) fn rules(&self, replica: &mut dyn AnyReplica) -> StoreRules {
        let adds_data = database_of(replica).adds_data();
        StoreRules { adds_data, has_query_pool: self.pool.is_some() }
    }
}

impl NodeStore for DatabaseStore {
    fn watch_progress(&self) -> Option<ProgressScope> {
        let router = self.router.clone();
        let advance = move || router.upkeep.advance_step(|| router.clock.now());
        Some(ProgressScope::enter(Rc::new(advance)))
    }
}

impl StateStore for DatabaseStore {
    fn has_room(&self, replica: &dyn AnyReplica) -> bool {
        !self.committer.lacks_room(&self.router) || !self.committer.is_at_limit(replica)
    }

    fn check(&self, replica: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        Ok(self.committer.folder.check(replica)?)
    }

    fn save_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
    ) -> Result<(), ApplyError> {
        Ok(self.committer.commit_if_due(replica, schedule, &mut self.views, &self.router)?)
    }

    fn maintain(&mut self, replica: &mut dyn AnyReplica) -> Result<(), ApplyError> {
        self.views.remove_unused_exports();
        Ok(self.committer.watch_space(replica, &self.router)?)
    }

    /// The commit after this slot lends a view. Its export is hashed while commands continue.
    fn hash_live_state(&mut self, replica: &mut dyn AnyReplica) -> Option<StateHash> {
        self.views.order_comparison(replica.next());
        None
    }

    fn offer_queries(
        &mut self,
        replica: &mut dyn AnyReplica,
        now: Time,
        groups: Vec<QueryGroup>,
    ) -> Result<OfferedQueries, ApplyError> {
        let Some(pool) = &mut self.pool else { return Ok(OfferedQueries::Returned(groups)) };
        // These need no commit.
        let mut queries = groups.iter().flat_map(|group| &group.queries);
        if queries.all(|(_, query)| is_for_replica(query)) {
            return Ok(OfferedQueries::Returned(groups));
        }
        if database_of(replica).usable().is_ok_and(|database| database.hides_changes()) {
            if self.committer.lacks_room(&self.router) {
                return Ok(OfferedQueries::Returned(groups));
            }
            if let Some(later) = self.committer.commit_for_queries(replica, &self.router)? {
                return Ok(OfferedQueries::Postponed(groups, later));
            }
        }
        let Some(reader) = database_of(replica).reader() else {
            return Ok(OfferedQueries::Returned(groups));
        };
        let next = replica.next();
        let encodings = replica.summary().encodings;
        let version = replica.configurations().at(next).service_version;
        let state = Arc::new(ReadState { reader, next, now, version, encodings });
        for group in groups {
            let mut known = BTreeMap::new();
            for (index, (identity, query)) in group.queries.iter().enumerate() {
                if is_for_replica(query) {
                    let answer = replica.query_for(identity, now, query).unwrap_or_default();
                    known.insert(index, answer);
                } else if !state.reader.has_rule && replica.denies_query(identity, query) {
                    known.insert(index, marks::denial().into());
                }
            }
            if !state.reader.has_rule {
                self.committer.folder.check(replica)?;
            }
            pool.submit(&state, group, known);
        }
        Ok(OfferedQueries::Taken)
    }

    fn replace(
        &mut self,
        live: &mut BoxedReplica,
        fetched: BoxedReplica,
    ) -> Result<(), ApplyError> {
        if let Some(pool) = &mut self.pool {
            pool.close();
        }
        self.views.recall();
        self.committer.replace(live, fetched)?;
        self.views.export_actor().do_send(ExportInput::Committed(live.next()));
        Ok(())
    }

    fn discard(&self, end: Slot) {
        self.committer.folder.discard(end);
    }
}
