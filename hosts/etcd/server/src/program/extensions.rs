//! Gives the service its JSON gateway, its metrics and its snapshots.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use lessor_raft::internal::BackupSource;
use tonic::Status;
use tonic::body::Body;

use super::metrics::{self, Metrics};
use super::{json, snapshot};
use crate::admission::budget::Budget;
use crate::machine::Machine;
use crate::series::Statistics;
use crate::service::{Extensions, Process, Service, SnapshotChunks};

struct Program {
    metrics: Option<Metrics>,
}

pub(super) fn process(machine: Arc<dyn Machine>, metrics: Option<Metrics>) -> Process {
    let statistics = metrics.as_ref().map(|metrics| Statistics::register(&metrics.recorder()));
    Process {
        machine,
        extensions: Some(Box::new(Program { metrics })),
        statistics: statistics.unwrap_or_default(),
        defragmentations: None,
    }
}

impl Extensions for Program {
    fn serve_json(
        &self,
        service: Arc<Service>,
        budget: Arc<Budget>,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, Status>> {
        Box::pin(json::serve(service, budget, request))
    }

    fn render_metrics<'a>(&'a self, service: &'a Service) -> BoxFuture<'a, String> {
        Box::pin(async move {
            let Some(metrics) = &self.metrics else { return String::new() };
            metrics::render(service, metrics).await
        })
    }

    fn run_upkeep(&self) {
        self.metrics.iter().for_each(Metrics::run_upkeep);
    }

    fn snapshot<'a>(
        &'a self,
        service: Arc<Service>,
        backups: &'a BackupSource,
    ) -> BoxFuture<'a, io::Result<SnapshotChunks>> {
        Box::pin(snapshot::save(service, backups))
    }
}
