//! Subscriptions to Redis channels. Each has its own connection.

use std::task::Poll;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use redis::aio::{PubSub, PubSubSink};
use redis::{Msg, Value};
use tokio_util::sync::CancellationToken;

use super::RedisClient;
use crate::messaging::{Message, PING_INTERVAL, Subscription};
use crate::{Error, Result, with_timeout};

impl RedisClient {
    /// Subscribes to channels, whose names have no wildcards and whose payloads are passed on unchanged.
    ///
    /// # Errors
    /// The server cannot be reached, or refuses a channel.
    pub async fn subscribe(&self, channels: &[String], stop: CancellationToken) -> Result<Subscription> {
        let messages = self.listen(channels, &[], stop).await?.map(|received| {
            let received = received?;
            let subject = received.get_channel_name().to_owned();
            Ok(Message { subject, body: received.get_payload_bytes().to_vec(), reply_to: None })
        });
        Ok(messages.boxed())
    }

    /// Subscribes to channels and glob patterns. The stream ends like a [`Subscription`].
    pub(crate) async fn listen(
        &self,
        channels: &[String],
        patterns: &[String],
        stop: CancellationToken,
    ) -> Result<BoxStream<'static, Result<Msg>>> {
        let server = self.name().to_owned();
        let refused = |error| Error::failed(format!("subscribe on {}", self.name()), error);
        let subscribe = async {
            let stream = self.open_stream().await?;
            let reply_size = stream.reply_size.clone();
            let connected = PubSub::new(&self.handshake(), stream).await;
            let mut connection = connected.map_err(|error| Error::unavailable(self.name(), error))?;
            for channel in channels {
                connection.subscribe(channel).await.map_err(refused)?;
            }
            for pattern in patterns {
                connection.psubscribe(pattern).await.map_err(refused)?;
            }
            Ok((connection, reply_size))
        };
        let (connection, reply_size) = with_timeout(&server, Box::pin(subscribe)).await?;

        let (sink, mut messages) = connection.split();
        let mut pings = Box::pin(ping(sink, server.clone(), stop));
        let messages = stream::poll_fn(move |cx| {
            reply_size.reset();
            match messages.poll_next_unpin(cx) {
                Poll::Ready(Some(message)) => Poll::Ready(Some(Ok(message))),
                Poll::Ready(None) => Poll::Ready(Some(Err(Error::unavailable(&server, "the connection was closed")))),
                Poll::Pending => pings.as_mut().poll(cx).map(|ended| ended.err().map(Err)),
            }
        });
        Ok(messages.boxed())
    }
}

/// Checks regularly that the server answers, until `stop`.
async fn ping(mut sink: PubSubSink, server: String, stop: CancellationToken) -> Result<()> {
    while tokio::time::timeout(PING_INTERVAL, stop.cancelled()).await.is_err() {
        let ping = async { sink.ping::<Value>().await.map_err(|error| Error::unavailable(&server, error)) };
        with_timeout(&server, ping).await?;
    }
    Ok(())
}
