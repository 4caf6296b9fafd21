//! NATS as a message broker.

use std::sync::Arc;
use std::time::Duration;

use async_nats::{Request, RequestErrorKind, Subscriber};
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::{self, SelectAll};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Broker, MAX_BODY, Message, Subscription, check_size, no_reply, no_responders};
use crate::connection_slot::ConnectionSlot;
use crate::nats::{NatsConnection, NatsServer};
use crate::{Error, Result, with_timeout};

/// NATS as a message broker.
pub(crate) struct NatsBroker {
    server: NatsServer,
    connection: ConnectionSlot<NatsConnection>,
}

impl NatsBroker {
    pub(crate) fn new(server: NatsServer) -> Self {
        Self { server, connection: ConnectionSlot::default() }
    }

    async fn connection(&self) -> Result<Arc<NatsConnection>> {
        with_timeout(self.server.name(), self.connection.get(|| Box::pin(self.server.connect()))).await
    }

    fn unavailable(&self, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::unavailable(self.server.name(), cause)
    }
}

#[async_trait]
impl Broker for NatsBroker {
    async fn publish(&self, message: Message) -> Result<()> {
        let connection = self.connection().await?;
        let client = &connection.client;
        check_size(&message.body, client.max_payload().min(MAX_BODY))?;

        let publish = async {
            let queued = match message.reply_to {
                Some(reply_to) => client.publish_with_reply(message.subject, reply_to, message.body.into()).await,
                None => client.publish(message.subject, message.body.into()).await,
            };
            queued.map_err(|error| self.unavailable(error))?;
            client.flush().await.map_err(|error| self.unavailable(error))
        };
        with_timeout(self.server.name(), connection.run(publish)).await
    }

    async fn request(&self, subject: String, body: Vec<u8>, timeout: Duration) -> Result<Message> {
        let connection = self.connection().await?;
        let client = &connection.client;
        check_size(&body, client.max_payload().min(MAX_BODY))?;

        // With the library's shared inbox, each unanswered request would stay in memory.
        let request = Request::new().inbox(client.new_inbox()).payload(body.into()).timeout(None);
        let reply = async {
            match tokio::time::timeout(timeout, client.send_request(subject.clone(), request)).await {
                Ok(Ok(reply)) => Ok(received(reply)),
                Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => Err(no_responders(&subject)),
                Ok(Err(error)) => Err(self.unavailable(error)),
                Err(_) => Err(no_reply(&subject)),
            }
        };
        connection.run(reply).await
    }

    async fn subscribe(&self, patterns: &[String], group: &str, stop: CancellationToken) -> Result<Subscription> {
        let connection = self.connection().await?;
        let mut server_error = connection.server_error.clone();
        server_error.mark_unchanged();

        let subscribe = async {
            let mut subscribers = SelectAll::new();
            for pattern in patterns {
                let subscriber = connection.client.queue_subscribe(pattern.clone(), group.to_owned()).await;
                subscribers.push(subscriber.map_err(|error| Error::failed(format!("subscribe to {pattern}"), error))?);
            }
            connection.client.flush().await.map_err(|error| self.unavailable(error))?;
            Ok(subscribers)
        };
        let subscribers = with_timeout(self.server.name(), connection.run(subscribe)).await?;

        let patterns = patterns.to_vec();
        let group = QueueGroup { connection, subscribers, patterns, server_error, stop, is_draining: false };
        // An error drops the subscribers. Otherwise the library would renew them, and they would take messages from the group.
        let next =
            |mut group: QueueGroup| async move { Ok(group.next().await.transpose()?.map(|message| (message, group))) };
        Ok(stream::try_unfold(group, next).boxed())
    }
}

/// The subscriptions of one member of a queue group.
struct QueueGroup {
    connection: Arc<NatsConnection>,
    subscribers: SelectAll<Subscriber>,
    patterns: Vec<String>,
    server_error: watch::Receiver<String>,
    stop: CancellationToken,
    is_draining: bool,
}

impl QueueGroup {
    async fn next(&mut self) -> Option<Result<Message>> {
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled(), if !self.is_draining => {
                    self.is_draining = true;
                    for subscriber in &mut self.subscribers {
                        subscriber.drain().await.ok()?;
                    }
                }
                message = self.subscribers.next() => return match message {
                    Some(message) => Some(Ok(received(message))),
                    None if self.is_draining => None,
                    None => Some(Err(self.connection.wait_lost().await)),
                },
                error = self.connection.wait_lost() => return Some(Err(error)),
                Ok(()) = self.server_error.changed() => {
                    if let Some(refusal) = self.refusal() {
                        return Some(Err(refusal));
                    }
                }
            }
        }
    }

    /// Returns the server's last error if it refused one of these subscriptions. NATS does not acknowledge them.
    fn refusal(&self) -> Option<Error> {
        let text = self.server_error.borrow().clone();
        let is_refused = |pattern: &&String| text.contains(&format!("subscription to \"{}\"", pattern.to_lowercase()));
        let pattern = self.patterns.iter().find(is_refused)?;
        Some(Error::failed(format!("subscribe to {pattern}"), text))
    }
}

fn received(message: async_nats::Message) -> Message {
    let reply_to = message.reply.map(|subject| subject.to_string());
    Message { subject: message.subject.to_string(), body: message.payload.into(), reply_to }
}
