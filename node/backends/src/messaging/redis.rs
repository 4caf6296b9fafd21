//! Redis as a message broker. A subject is a channel, and every subscriber gets every message.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, future};
use parking_lot::Mutex;
use redis::{Msg, cmd};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::subject::to_glob;
use super::{Broker, MAX_BODY, Message, Subscription, check_size, no_reply, no_responders};
use super::{is_valid_subject, subject_matches};
use crate::connection_slot::{Connected, ConnectionSlot};
use crate::redis::RedisClient;
use crate::{Error, Result, with_timeout};

/// Start of a payload that has a reply subject, for which Redis has no field. The subject, a newline and the body follow.
const ENVELOPE: &[u8] = b"\0reply-to.v1 ";

/// Redis as a message broker.
pub(crate) struct RedisBroker {
    client: Arc<RedisClient>,
    inbox: ConnectionSlot<Inbox>,
}

/// Requests that wait for their replies, by reply subject.
type Waiting = Mutex<HashMap<String, oneshot::Sender<Message>>>;

/// The subscription to the replies to all requests.
struct Inbox {
    prefix: String,
    waiting: Arc<Waiting>,
    receiver: AbortOnDropHandle<()>,
}

impl Connected for Inbox {
    fn is_lost(&self) -> bool {
        self.receiver.is_finished()
    }
}

impl Inbox {
    async fn open(client: &RedisClient) -> Result<Self> {
        let prefix = format!("_INBOX.{:032x}", rand::random::<u128>());
        let mut replies = client.listen(&[], &[format!("{prefix}.*")], CancellationToken::new()).await?;

        let waiting = Arc::new(Waiting::default());
        let requests = Arc::clone(&waiting);
        let receiver = tokio::spawn(async move {
            while let Some(Ok(reply)) = tokio::task::coop::unconstrained(replies.next()).await {
                let request = requests.lock().remove(reply.get_channel_name());
                if let Some(request) = request {
                    // The request may have timed out.
                    drop(request.send(received(&reply)));
                }
            }
            requests.lock().clear();
        });
        Ok(Self { prefix, waiting, receiver: AbortOnDropHandle::new(receiver) })
    }

    /// Returns a new reply subject, and the receiver of its first message.
    fn expect_reply(&self) -> (String, oneshot::Receiver<Message>) {
        let subject = format!("{}.{:032x}", self.prefix, rand::random::<u128>());
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, request| !request.is_closed());
        waiting.insert(subject.clone(), sender);
        (subject, receiver)
    }
}

impl RedisBroker {
    pub(crate) fn new(client: Arc<RedisClient>) -> Self {
        Self { client, inbox: ConnectionSlot::default() }
    }

    /// Publishes a message, and returns the number of its receivers.
    async fn send(&self, subject: &str, body: Vec<u8>, reply_to: Option<&str>) -> Result<u64> {
        check_size(&body, MAX_BODY)?;
        self.client.query(cmd("PUBLISH").arg(subject).arg(encode(body, reply_to))).await
    }
}

#[async_trait]
impl Broker for RedisBroker {
    async fn publish(&self, message: Message) -> Result<()> {
        self.send(&message.subject, message.body, message.reply_to.as_deref()).await.map(drop)
    }

    async fn request(&self, subject: String, body: Vec<u8>, timeout: Duration) -> Result<Message> {
        let server = self.client.name();
        let inbox = with_timeout(server, self.inbox.get(|| Box::pin(Inbox::open(&self.client)))).await?;
        let (reply_to, reply) = inbox.expect_reply();

        let exchange = async {
            if self.send(&subject, body, Some(&reply_to)).await? == 0 {
                return Err(no_responders(&subject));
            }
            reply.await.map_err(|_| Error::unavailable(server, "the connection was lost"))
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_| Err(no_reply(&subject)))
    }

    async fn subscribe(&self, patterns: &[String], _group: &str, stop: CancellationToken) -> Result<Subscription> {
        let (channels, patterns): (Vec<_>, Vec<_>) = patterns.iter().cloned().partition(|name| is_valid_subject(name));
        let globs: Vec<String> = patterns.iter().map(|pattern| to_glob(pattern)).collect();
        let messages = self.client.listen(&channels, &globs, stop).await?;

        // A glob's `*` also matches dots.
        let is_wanted = move |message: &Msg| {
            let Ok(Some(glob)) = message.get_pattern::<Option<String>>() else { return true };
            let mut candidates = patterns.iter().zip(&globs).filter(|(_, candidate)| **candidate == glob);
            candidates.any(|(pattern, _)| subject_matches(pattern, message.get_channel_name()))
        };
        let wanted = messages.try_filter(move |message| future::ready(is_wanted(message)));
        Ok(wanted.map_ok(|message| received(&message)).boxed())
    }
}

fn received(message: &Msg) -> Message {
    let (body, reply_to) = decode(message.get_payload_bytes());
    Message {
        subject: message.get_channel_name().to_owned(),
        body: body.to_vec(),
        reply_to: reply_to.map(str::to_owned),
    }
}

/// Returns the payload of a message: its body alone, unless it has a reply subject or could be mistaken for having one.
fn encode(body: Vec<u8>, reply_to: Option<&str>) -> Vec<u8> {
    if reply_to.is_none() && !body.starts_with(ENVELOPE) {
        return body;
    }
    [ENVELOPE, reply_to.unwrap_or_default().as_bytes(), b"\n", &body].concat()
}

/// Returns the body and the reply subject of a payload.
fn decode(payload: &[u8]) -> (&[u8], Option<&str>) {
    let parts = payload.strip_prefix(ENVELOPE).and_then(|rest| {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        Some((&rest[end + 1..], str::from_utf8(&rest[..end]).ok().filter(|subject| is_valid_subject(subject))))
    });
    parts.unwrap_or((payload, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_sent_as_it_is_and_cannot_forge_a_reply_subject() {
        assert_eq!(encode(b"text".to_vec(), None), b"text");

        let request = encode(b"a\nb".to_vec(), Some("inbox"));
        assert_eq!(decode(&request), (&b"a\nb"[..], Some("inbox")));
        assert_eq!(decode(&encode(request.clone(), None)), (&request[..], None));
    }
}
