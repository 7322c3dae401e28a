//! Reloads the certificates of all ports.

use std::convert::Infallible;
use std::time::Duration;

use lessor::driver::{Runtime as _, TokioRuntime};
use lessor_raft::Tls;
use tracing::{info, warn};

use super::Certificates;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Polls the files, since they are often replaced through symbolic links, which defeats notifications.
pub(in crate::program) async fn run(certificates: &Certificates) -> Infallible {
    let mut errors = [None, None, None];
    while certificates.clients.is_some() || certificates.peers.is_some() {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let certificates = certificates.clone();
        let reload = move || {
            let results = [
                certificates.clients.as_ref().map(|it| it.reload()),
                certificates.peers.as_ref().map(Tls::reload),
                certificates.native.as_ref().map(Tls::reload),
            ];
            if results.iter().any(|result| matches!(result, Some(Ok(true)))) {
                certificates.compare_authorities();
            }
            results
        };
        let results = TokioRuntime::new().run_blocking(reload).await;
        for ((result, logged), side) in
            results.into_iter().zip(&mut errors).zip(["clients", "peers", "lessor's own clients"])
        {
            if let Some(Ok(true)) = result {
                info!("reloaded the certificates for {side}");
            }
            let error = result.and_then(Result::err).map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != *logged) {
                warn!(error, "keeping the old certificates for {side}");
            }
            *logged = error;
        }
    }
    std::future::pending().await
}
