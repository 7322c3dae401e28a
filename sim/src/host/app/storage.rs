//! A client's own storage.

use std::fmt;

use super::process::Process;

/// A client's key-value storage, in place of its files or embedded database; see
/// [`Client::storage`](crate::Client::storage).
///
/// It survives restarts. A kill is a crash of the machine: of the writes since the last [`sync`](Self::sync), only a
/// prefix survives, often an empty one. Each write is atomic.
#[derive(Clone)]
pub struct Storage(pub(super) Process);

impl Storage {
    /// The value that was last written, synced or not.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.0.shared.world().clients[self.0.client].storage_mut().get(key).map(<[u8]>::to_vec)
    }

    /// Writes a value, which is not durable until the next sync.
    pub fn put(&self, key: &str, value: impl Into<Vec<u8>>) {
        self.write(key, Some(value.into()));
    }

    /// Removes a key, which is not durable until the next sync.
    pub fn remove(&self, key: &str) {
        self.write(key, None);
    }

    /// Makes all earlier writes durable, like fsync. Takes 2 to 10 ms.
    pub async fn sync(&self) {
        let shared = &self.0.shared;
        let client = self.0.client;
        let (count, latency) = shared.world().client_syncs(client);
        shared.time.sleep(latency).await;
        shared.world().clients[client].storage_mut().sync(count);
    }

    fn write(&self, key: &str, value: Option<Vec<u8>>) {
        if self.0.is_alive() {
            self.0.shared.update(|world| world.client_writes(self.0.client, key, value));
        }
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Storage")
    }
}
