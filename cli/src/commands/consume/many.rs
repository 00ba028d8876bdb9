//! Consumers of several topics, read in turn.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use plimsoll_client::{ConsumeError, ConsumedRecord, Consumer};

/// A consumer of each topic.
#[derive(Debug, Default)]
pub(super) struct Consumers {
    consumers: Vec<(Arc<str>, Consumer)>,
    /// Index of the consumer that is asked first next time.
    turn: usize,
}

type Next = Option<(Arc<str>, Result<ConsumedRecord, ConsumeError>)>;

impl Consumers {
    pub(super) fn add(&mut self, topic: String, consumer: Consumer) {
        self.consumers.push((topic.into(), consumer));
    }

    pub(super) fn each(&mut self) -> impl Iterator<Item = (&str, &mut Consumer)> {
        self.consumers.iter_mut().map(|(topic, consumer)| (&**topic, consumer))
    }

    /// The next record of any topic; `None` when all consumers have ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Next {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        let (count, mut ended) = (self.consumers.len(), 0);
        for at in 0..count {
            let at = (self.turn + at) % count;
            let (topic, consumer) = &mut self.consumers[at];
            match consumer.poll_next_unpin(context) {
                Poll::Ready(Some(next)) => {
                    self.turn = at + 1;
                    return Poll::Ready(Some((Arc::clone(topic), next)));
                }
                Poll::Ready(None) => ended += 1,
                Poll::Pending => {}
            }
        }
        if ended == count { Poll::Ready(None) } else { Poll::Pending }
    }
}
