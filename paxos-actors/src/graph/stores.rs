//! Chooses where the state of a node lives. No actor asks that again.

use std::sync::Arc;

use actix::{Actor, Recipient};
use tokio::sync::watch;

use super::recovery::State;
use crate::actors::snapshot_store::{SnapshotKind, StoreJob};
use crate::actors::state::database::DatabaseStore;
use crate::actors::state::database::exports::ExportActor;
use crate::actors::state::database::transfer::DatabaseTransfer;
use crate::actors::state::database::views::ViewLender;
use crate::actors::state::memory::MemoryStore;
use crate::actors::state::{NodeStore, StoreRules};
use crate::runtime::messages::PooledAnswers;
use crate::runtime::router::SharedRouter;
use crate::runtime::service::AnyService;
use crate::runtime::snapshot_status::ExportStatus;

/// What the apply actor, the snapshot store and the gateway each need of the node's store.
pub(super) struct ChosenStore {
    pub(super) for_apply: Box<dyn NodeStore>,
    pub(super) for_snapshots: Arc<dyn SnapshotKind>,
    pub(super) for_gateway: StoreRules,
}

/// What a store needs of its node.
pub(super) struct DatabaseWiring {
    pub(super) has_threads: bool,
    pub(super) status: watch::Sender<ExportStatus>,
    pub(super) snapshot_store: Recipient<StoreJob>,
    pub(super) gateway: Recipient<PooledAnswers>,
}

/// With a database, it also starts the export actor, which ends with the result.
pub(super) fn choose(
    state: &mut State,
    service: &AnyService,
    wiring: DatabaseWiring,
    router: &SharedRouter,
) -> ChosenStore {
    let Some((mut committer, retention)) = state.database.take() else {
        let jobs = wiring.has_threads.then_some(wiring.snapshot_store);
        let store = MemoryStore::new(router.clone(), state.snapshots.bytes()).with_threads(jobs);
        return ChosenStore {
            for_apply: Box::new(store.clone()),
            for_snapshots: Arc::new(store),
            for_gateway: StoreRules { adds_data: service.adds_data, has_query_pool: false },
        };
    };
    committer.has_threads = wiring.has_threads;
    let transfer = DatabaseTransfer {
        folder: committer.folder.clone(),
        exports: ExportActor::new(retention, wiring.status, router.clone()).start().recipient(),
        router: router.clone(),
    };
    let views = ViewLender::new(transfer.clone(), wiring.snapshot_store);
    let replica = state.applier.parts().replica;
    let store = DatabaseStore::new(replica, committer, views, wiring.gateway, router.clone());
    ChosenStore {
        for_gateway: store.rules(replica),
        for_apply: Box::new(store),
        for_snapshots: Arc::new(transfer),
    }
}
