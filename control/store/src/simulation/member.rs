//! One member on its simulated machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use seam::EncryptionKeys;
use seam::sim::{Host, Simulation};
use tokio::sync::watch;

use crate::error::OpenError;
use crate::store::{Start, Store, StoreConfig, WaitStatus};
use crate::testing::{PlainTransport, keys};

/// Small enough that members need snapshots after an absence.
const LOG_BYTES: u64 = 8_000;

/// Small enough for a test to reach it, in bytes.
const QUOTA: u64 = 9 << 20;

/// A simulated machine that runs one member. Clones are the same machine.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) address: String,
    pub(super) wait_status: watch::Sender<Option<WaitStatus>>,
    /// Number of the machine; the first one creates the cluster.
    nth: u32,
    /// Number of starts.
    starts: Arc<AtomicU64>,
    store: Arc<Mutex<Option<Store>>>,
}

impl Machine {
    pub(super) fn new(world: &Simulation, nth: u32) -> Self {
        Self {
            host: world.host(),
            address: format!("m{nth}:1"),
            wait_status: watch::Sender::new(None),
            nth,
            starts: Arc::default(),
            store: Arc::default(),
        }
    }

    /// The first machine doesn't encrypt, the second one does, and the others get a new key with every start.
    fn keys(&self) -> EncryptionKeys {
        let starts = self.starts.fetch_add(1, Ordering::Relaxed);
        match self.nth {
            1 => EncryptionKeys::none(),
            2 => keys([0]),
            _ => keys((0..=starts).rev()),
        }
    }

    /// Starts the member's process.
    pub(super) async fn start(&self) -> Result<(), OpenError> {
        let seam = self.host.seam();
        let start = if self.nth == 1 {
            Start::Bootstrap
        } else {
            Start::Join(vec!["m1:1".into(), "m2:1".into(), "m3:1".into()])
        };
        let address = self.address.clone();
        let keys = self.keys();
        let wait_status = self.wait_status.clone();
        let store = self.host.call(async move {
            let quota_bytes = QUOTA;
            let config = StoreConfig {
                start,
                log_bytes: LOG_BYTES,
                keys,
                quota_bytes,
                wait_status,
                ..StoreConfig::new("/d".into())
            };
            let config = PlainTransport::at(seam.sockets(), &address, config).await;
            Store::open(config, seam).await
        });
        // The process may be killed while it starts.
        if let Some(store) = store.await {
            *self.store.lock() = Some(store?);
        }
        Ok(())
    }

    /// The running member.
    pub(super) fn store(&self) -> Store {
        self.running().unwrap()
    }

    pub(super) fn running(&self) -> Option<Store> {
        self.store.lock().clone()
    }

    /// Stops the process cleanly.
    pub(super) async fn close(&self) {
        let store = self.store.lock().take();
        if let Some(store) = store {
            self.host.call(async move { store.close().await }).await.unwrap().unwrap();
        }
        self.kill();
    }

    /// Kills the process.
    pub(super) fn kill(&self) {
        self.host.kill();
        let store = self.store.lock().take();
        drop(store);
    }
}
