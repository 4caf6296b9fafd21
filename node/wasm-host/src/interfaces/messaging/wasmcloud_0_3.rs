//! `wasmcloud:messaging@0.3.0`, which is asynchronous.

use std::time::Duration;

use backends::OPERATION_TIMEOUT;
use backends::messaging::Message;
use bytes::Bytes;
use wasmtime::component::{Accessor, HasSelf, StreamReader};
use wasmtime::{AsContextMut, Store};

use super::body::{BodyError, read_body};
use super::consumer::{Consumer, SendError};
use super::handler::Handled;
use crate::ComponentState;
use crate::interfaces::{BackendInterface, HostInterface};
pub(super) use bindings::MessagingPre;
use bindings::wasmcloud::messaging::types::{self, BrokerMessage, Error, HandleMessageError};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/messaging/wasmcloud-messaging-0.3.wit",
        world: "messaging",
        imports: { default: trappable },
    });
}

pub(super) const INTERFACE: HostInterface = HostInterface {
    names: &["wasmcloud:messaging/types@0.3.0", CONSUMER.name],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<ComponentState>>(linker, |state| state)?;
        CONSUMER.link(linker)
    },
};

pub(super) const CONSUMER: BackendInterface = BackendInterface {
    name: "wasmcloud:messaging/consumer@0.3.0",
    define: |import| {
        import.concurrent("request", |store, label, parameters| Box::pin(request(store, label, parameters)))?;
        import.concurrent("publish", |store, label, (message,)| Box::pin(publish(store, label, message)))
    },
};

impl types::Host for ComponentState {}

async fn request(
    store: &Accessor<ComponentState>,
    label: &str,
    (subject, body, timeout_ms): (String, StreamReader<u8>, Option<u32>),
) -> wasmtime::Result<Result<BrokerMessage, Error>> {
    let body = match read_body(store, body, subject.len()).await? {
        Ok(body) => body,
        Err(error) => return Ok(Err(error.into())),
    };

    let timeout = timeout_ms.map_or(OPERATION_TIMEOUT, |timeout| Duration::from_millis(timeout.into()));
    let consumer = store.with(|mut store| Consumer::new(store.get(), label));
    match consumer.request(subject, body.bytes, timeout).await {
        Ok(reply) => store.with(|store| lower(store, reply)).map(Ok),
        Err(error) => Ok(Err(error.into())),
    }
}

async fn publish(
    store: &Accessor<ComponentState>,
    label: &str,
    message: BrokerMessage,
) -> wasmtime::Result<Result<(), Error>> {
    let BrokerMessage { subject, body, reply_to } = message;
    let body = match read_body(store, body, subject.len() + reply_to.as_ref().map_or(0, String::len)).await? {
        Ok(body) => body,
        Err(error) => return Ok(Err(error.into())),
    };

    let consumer = store.with(|mut store| Consumer::new(store.get(), label));
    Ok(consumer.publish(Message { subject, body: body.bytes, reply_to }).await.map_err(Error::from))
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge => Self::MessageTooLarge,
            BodyError::TooManyCalls => Self::QuotaExceeded,
        }
    }
}

impl From<SendError> for Error {
    fn from(error: SendError) -> Self {
        match error {
            SendError::InvalidSubject => Self::SubjectInvalid,
            SendError::Denied(_) => Self::AccessDenied,
            SendError::Broker(backends::Error::Timeout(_)) => Self::Timeout,
            SendError::Broker(backends::Error::Unavailable { .. }) => Self::BrokerUnavailable,
            SendError::Broker(backends::Error::InvalidArgument(_)) => Self::MessageTooLarge,
            SendError::Broker(error) | SendError::Configuration(error) => Self::Other(error.to_string()),
        }
    }
}

fn lower(store: impl AsContextMut, message: Message) -> wasmtime::Result<BrokerMessage> {
    let body = StreamReader::new(store, Bytes::from(message.body))?;
    Ok(BrokerMessage { subject: message.subject, body, reply_to: message.reply_to })
}

/// Passes a message to a new instance.
pub(super) async fn handle(
    component: &MessagingPre<ComponentState>,
    store: &mut Store<ComponentState>,
    message: Message,
) -> Handled {
    let instance = component.instantiate_async(&mut *store).await?;
    let message = lower(&mut *store, message)?;
    let handler = instance.wasmcloud_messaging_handler();
    let result = store.run_concurrent(async |store| handler.call_handle_message(store, message).await).await??;
    Ok(result.map_err(|error| match error {
        HandleMessageError::Reject => "reject".to_owned(),
        HandleMessageError::Retry => "retry (messages are not delivered again)".to_owned(),
        HandleMessageError::Other(message) => message,
    }))
}
