//! Messages that wait for an instance.

use std::collections::VecDeque;

use backends::messaging::Message;

/// Size of the waiting messages from which further ones are dropped. Brokers do not wait for slow subscribers.
pub(super) const MAX_WAITING_BYTES: usize = 16 << 20;

/// Number of bytes that a message counts as, in addition to its contents.
const MESSAGE_OVERHEAD: usize = 256;

/// Messages that wait for an instance, oldest first.
#[derive(Default)]
pub(super) struct MessageQueue {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl MessageQueue {
    /// Adds a message, and returns whether there was room for it.
    pub(super) fn push(&mut self, message: Message) -> bool {
        let has_room = self.bytes < MAX_WAITING_BYTES;
        if has_room {
            self.bytes += size(&message);
            self.messages.push_back(message);
        }
        has_room
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        self.messages.pop_front().inspect(|message| self.bytes -= size(message))
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }
}

fn size(message: &Message) -> usize {
    MESSAGE_OVERHEAD + message.subject.len() + message.body.len() + message.reply_to.as_ref().map_or(0, String::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_refuses_new_messages_until_one_is_taken() {
        let message = |subject: &str| Message {
            subject: subject.to_owned(),
            body: vec![0; MAX_WAITING_BYTES / 2],
            reply_to: None,
        };
        let mut queue = MessageQueue::default();
        assert_eq!(["a", "b", "c"].map(|subject| queue.push(message(subject))), [true, true, false]);

        assert_eq!(queue.pop().unwrap().subject, "a");
        assert!(queue.push(message("d")));
        assert_eq!(queue.len(), 2);
    }
}
