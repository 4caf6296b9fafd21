//! Distribution of received messages to instances.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backends::messaging::Message;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use wasm_host::interfaces::messaging::HandlerPre;
use wasm_host::memory_budget::{MemoryAccount, Priority};
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::shortened;
use wasmtime::Engine;
use wasmtime::component::InstancePre;

use super::MessageSettings;
use super::queue::{MAX_WAITING_BYTES, MessageQueue};
use crate::worker::instance_pool::MEMORY_REFUSED;
use crate::worker::trap_message;

/// Minimum time between two log lines about dropped messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Passes messages to instances, in the order of their arrival.
pub(super) struct Dispatcher {
    handler: Arc<MessageHandler>,
    waiting: MessageQueue,
    running: FuturesUnordered<AbortOnDropHandle<Option<()>>>,
    /// Number of messages that were dropped since the start, and when that was last logged.
    dropped: u64,
    reported_at: Option<Instant>,
}

struct MessageHandler {
    component: HandlerPre,
    engine: Engine,
    stores: Arc<StoreFactory>,
    settings: MessageSettings,
}

impl Dispatcher {
    pub(super) fn new(
        component: HandlerPre,
        linked: &InstancePre<ComponentState>,
        stores: &Arc<StoreFactory>,
        settings: MessageSettings,
    ) -> Self {
        let handler =
            MessageHandler { component, engine: linked.engine().clone(), stores: Arc::clone(stores), settings };
        let (waiting, running) = (MessageQueue::default(), FuturesUnordered::new());
        Self { handler: Arc::new(handler), waiting, running, dropped: 0, reported_at: None }
    }

    pub(super) fn settings(&self) -> &MessageSettings {
        &self.handler.settings
    }

    /// Starts to handle a message, or lets it wait, or drops it.
    pub(super) fn accept(&mut self, message: Message) {
        if self.waiting.push(message) {
            self.start_waiting();
            return;
        }

        self.dropped += 1;
        if self.reported_at.is_none_or(|reported_at| reported_at.elapsed() >= REPORT_INTERVAL) {
            self.reported_at = Some(Instant::now());
            self.settings().output.write_message(&format!(
                "dropping messages ({} so far), because {} MiB of them are waiting: add replicas or raise the concurrency",
                self.dropped,
                MAX_WAITING_BYTES >> 20
            ));
        }
    }

    /// Handles the accepted messages until none is left. It can be cancelled and called again.
    pub(super) async fn handle_all(&mut self) {
        while self.running.next().await.is_some() {
            self.start_waiting();
        }
    }

    /// Handles the accepted messages, for as long as one may take.
    pub(super) async fn drain(mut self) {
        if timeout(self.settings().timeout, self.handle_all()).await.is_err() {
            let count = self.waiting.len() + self.running.len();
            self.settings().output.write_message(&format!("stopping with {count} messages that were not handled"));
        }
    }

    fn start_waiting(&mut self) {
        while self.running.len() < self.settings().concurrency
            && let Some(message) = self.waiting.pop()
        {
            let task = self.settings().tasks.spawn(Arc::clone(&self.handler).handle(message));
            self.running.push(AbortOnDropHandle::new(task));
        }
    }
}

impl MessageHandler {
    /// Handles a message in a new instance, and logs a failure.
    async fn handle(self: Arc<Self>, message: Message) {
        let settings = &self.settings;
        let _permit = match &settings.shared {
            Some(shared) => shared.acquire().await.ok(),
            None => None,
        };

        let subject = message.subject.clone();
        let account = MemoryAccount::open(&self.stores.budget, Priority::Normal);
        let call = async {
            let handling = pin!(async {
                let mut store = self.stores.request_store(&self.engine, &account);
                let result = self.component.handle(&mut store, message).await;
                if store.data().is_memory_refused() {
                    settings.output.write_message(&format!("message on {subject}: {MEMORY_REFUSED}"));
                }
                result
            });
            account.run(handling).await?
        };
        let failure = match timeout(settings.timeout, settings.scheduler.clone().run(Box::pin(call))).await {
            Ok(Ok(Ok(()))) => return,
            Ok(Ok(Err(error))) => format!("the handler returned an error: {}", shortened(error)),
            Ok(Err(trap)) => {
                self.stores.counters.record_error(&trap);
                trap_message(&trap)
            }
            Err(_) => format!("not handled within {:?}; the instance was stopped", settings.timeout),
        };
        settings.output.write_message(&format!("message on {subject}: {failure}"));
    }
}
