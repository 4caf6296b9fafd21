//! `wasmcloud:messaging@0.2.0`.

use std::time::Duration;

use backends::messaging::Message;
use wasmtime::Store;
use wasmtime::component::HasSelf;

use super::consumer::Consumer;
use super::handler::Handled;
use crate::ComponentState;
use crate::interfaces::HostInterface;
pub(super) use bindings::MessagingPre;
use bindings::wasmcloud::messaging::consumer;
use bindings::wasmcloud::messaging::types::{self, BrokerMessage};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/wasmcloud-messaging-0.2.wit",
        world: "messaging",
        imports: { default: async },
        exports: { default: async },
    });
}

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["wasmcloud:messaging/types@0.2.0", "wasmcloud:messaging/consumer@0.2.0"],
    link: |linker| bindings::Messaging::add_to_linker::<_, HasSelf<_>>(linker, |state| state),
};

impl types::Host for ComponentState {}

impl consumer::Host for ComponentState {
    async fn request(&mut self, subject: String, body: Vec<u8>, timeout_ms: u32) -> Result<BrokerMessage, String> {
        let reply = Consumer::new(self).request(subject, body, Duration::from_millis(timeout_ms.into())).await;
        reply.map(lower).map_err(|error| error.to_string())
    }

    async fn publish(&mut self, message: BrokerMessage) -> Result<(), String> {
        let BrokerMessage { subject, body, reply_to } = message;
        Consumer::new(self).publish(Message { subject, body, reply_to }).await.map_err(|error| error.to_string())
    }
}

fn lower(message: Message) -> BrokerMessage {
    BrokerMessage { subject: message.subject, body: message.body, reply_to: message.reply_to }
}

/// Passes a message to a new instance.
pub(super) async fn handle(
    component: &MessagingPre<ComponentState>,
    store: &mut Store<ComponentState>,
    message: Message,
) -> Handled {
    let instance = component.instantiate_async(&mut *store).await?;
    instance.wasmcloud_messaging_handler().call_handle_message(store, &lower(message)).await
}
