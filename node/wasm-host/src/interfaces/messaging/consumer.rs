//! Sending messages, in all versions of `wasmcloud:messaging`.

use std::sync::Arc;
use std::time::Duration;

use backends::config::DEFAULT_LABEL;
use backends::messaging::{Broker, Message, is_valid_subject, subject_matches};
use wasm_types::AccessKind;

use crate::ComponentState;
use crate::interfaces::HostContext;
use crate::interfaces::access_log::AccessDenied;

/// Reason why a message was not sent, or got no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("the subject is invalid: use tokens separated by dots, without spaces or wildcards")]
    InvalidSubject,
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    /// The runtime configuration has no usable broker.
    #[error(transparent)]
    Configuration(backends::Error),
    #[error(transparent)]
    Broker(#[from] backends::Error),
}

/// Sends the messages of one instance.
pub(super) struct Consumer<'a> {
    host: Arc<HostContext>,
    /// Label of the broker.
    label: &'a str,
    /// Reply subject of the message that the instance handles, which needs no grant.
    reply_to: Option<String>,
}

impl<'a> Consumer<'a> {
    pub(super) fn new(state: &ComponentState, label: &'a str) -> Self {
        // Messages arrive only from the default broker.
        let reply_to = state.messaging.reply_to.clone().filter(|_| label == DEFAULT_LABEL);
        Self { host: Arc::clone(&state.host), label, reply_to }
    }

    pub(super) async fn publish(self, message: Message) -> Result<(), SendError> {
        self.check(&message.subject)?;
        // The receiver sends to this subject on the guest's behalf.
        if let Some(reply_to) = &message.reply_to
            && !(is_valid_subject(reply_to) && matches_any(&self.host.grants.subscriptions, reply_to))
        {
            self.check(reply_to)?;
        }

        Ok(self.broker()?.publish(message).await?)
    }

    pub(super) async fn request(self, subject: String, body: Vec<u8>, timeout: Duration) -> Result<Message, SendError> {
        self.check(&subject)?;
        Ok(self.broker()?.request(subject, body, timeout).await?)
    }

    fn check(&self, subject: &str) -> Result<(), SendError> {
        if !is_valid_subject(subject) {
            return Err(SendError::InvalidSubject);
        }
        if self.reply_to.as_deref() == Some(subject) {
            return Ok(());
        }
        Ok(self.host.access.check(AccessKind::Publish, subject, matches_any(&self.host.grants.publish, subject))?)
    }

    fn broker(&self) -> Result<Arc<dyn Broker>, SendError> {
        self.host.backends.broker(self.label).map_err(SendError::Configuration)
    }
}

fn matches_any(patterns: &[String], subject: &str) -> bool {
    patterns.iter().any(|pattern| subject_matches(pattern, subject))
}
