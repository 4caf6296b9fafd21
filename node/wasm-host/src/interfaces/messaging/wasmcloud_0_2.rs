//! `wasmcloud:messaging@0.2.0`.

use std::time::Duration;

use backends::messaging::Message;
use wasmtime::Store;

use super::consumer::Consumer;
use super::handler::Handled;
use crate::ComponentState;
use crate::interfaces::{BackendInterface, HostInterface};
pub(super) use bindings::MessagingPre;
use bindings::wasmcloud::messaging::types::BrokerMessage;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/wasmcloud-messaging-0.2.wit",
        world: "messaging",
        imports: { default: async },
        exports: { default: async },
    });
}

const TYPES: &str = "wasmcloud:messaging/types@0.2.0";

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &[TYPES, CONSUMER.name],
    link: |linker| {
        linker.instance(TYPES)?;
        CONSUMER.link(linker)
    },
};

pub(super) const CONSUMER: BackendInterface = BackendInterface {
    name: "wasmcloud:messaging/consumer@0.2.0",
    define: |import| {
        import.blocking("request", |state, label, (subject, body, timeout_ms): (_, _, u32)| {
            let reply = Consumer::new(state, label).request(subject, body, Duration::from_millis(timeout_ms.into()));
            Box::pin(async { reply.await.map(lower).map_err(|error| error.to_string()) })
        })?;
        import.blocking("publish", |state, label, (BrokerMessage { subject, body, reply_to },)| {
            let published = Consumer::new(state, label).publish(Message { subject, body, reply_to });
            Box::pin(async { published.await.map_err(|error| error.to_string()) })
        })
    },
};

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
