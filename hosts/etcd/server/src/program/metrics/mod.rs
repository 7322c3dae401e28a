//! Collects a server's metrics, and exports them for Prometheus.

pub(super) use self::prometheus::render;
pub(super) use self::recorder::Metrics;

mod prometheus;
mod recorder;
