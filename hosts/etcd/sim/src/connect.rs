//! The stock etcd-client, on simulated connections.

use std::fmt::Debug;

use etcd_client::{BalancedChannelBuilder, ConnectOptions, Error};
use tower::util::BoxCloneSyncService;

use crate::Client;
use crate::channel::{Channel, Updater};

/// Does what `etcd_client::Client::connect` does with the URLs of all members. The options have their usual effect, except
/// those for TLS and TCP.
///
/// # Errors
///
/// Fails as `etcd_client::Client::connect` does. It connects lazily, so it fails only if the options name a user.
///
/// # Panics
///
/// If the test has not begun with [`simulation`](crate::simulation).
pub async fn connect<S: Debug + Send + 'static>(
    client: &Client<S>,
    options: Option<ConnectOptions>,
) -> Result<etcd_client::Client, Error> {
    etcd_client::Client::connect_with_balanced_channel(
        crate::endpoints(client),
        options,
        Builder(client.clone()),
    )
    .await
}

struct Builder<S>(Client<S>);

impl<S: Debug + Send + 'static> BalancedChannelBuilder for Builder<S> {
    type Error = Error;

    fn balanced_channel(
        self,
        buffer_size: usize,
    ) -> Result<(etcd_client::Channel, Updater), Error> {
        let (channel, updater) = Channel::balanced(&self.0, buffer_size);
        Ok((etcd_client::Channel::Custom(BoxCloneSyncService::new(channel)), updater))
    }
}
