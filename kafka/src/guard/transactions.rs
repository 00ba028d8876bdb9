//! Permissions for transactions: on the transactional id, and on the topics and groups that take part.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, DescribeTransactionsRequest,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, ListTransactionsRequest, ResponseKind,
    TxnOffsetCommitRequest,
};
use plimsoll_proto::access::Resource;
use plimsoll_proto::v1::Operation;

use super::{Check, GROUP, Guarded, TOPIC, TRANSACTIONAL_ID, Verdict, add, change, take};
use crate::transactions::{offsets, producer};

impl Guarded for InitProducerIdRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        match &self.transactional_id {
            Some(id) if !check.client.may(Operation::Produce, Resource::TransactionalId(id)) => {
                Err(producer::refused_init(TRANSACTIONAL_ID).into())
            }
            // Every user gets the id of an idempotent producer.
            Some(_) | None => Ok(None),
        }
    }
}

impl Guarded for AddPartitionsToTxnRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let topics = &self.v3_and_below_topics;
        if !check.transactional_id(&self.v3_and_below_transactional_id) {
            return Err(producer::added_response(topics, |_, _| TRANSACTIONAL_ID).into());
        }
        if topics.iter().all(|topic| check.topic(&topic.name)) {
            return Ok(None);
        }
        let sight = check.client.sight();
        let code = |topic: &str, _| match sight.allows(Operation::Produce, Resource::Topic(topic)) {
            true => Code::OperationNotAttempted.code(),
            false => TOPIC,
        };
        Err(producer::added_response(topics, code).into())
    }
}

/// The code that refuses a producer the offsets of a group.
fn refusal(check: &mut Check<'_>, id: &str, group: &str) -> Option<i16> {
    if !check.transactional_id(id) {
        return Some(TRANSACTIONAL_ID);
    }
    (!check.client.may(Operation::Group, Resource::Group(group))).then_some(GROUP)
}

impl Guarded for AddOffsetsToTxnRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        match refusal(check, &self.transactional_id, &self.group_id) {
            Some(code) => Err(AddOffsetsToTxnResponse::default().with_error_code(code).into()),
            None => Ok(None),
        }
    }
}

impl Guarded for TxnOffsetCommitRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if let Some(code) = refusal(check, &self.transactional_id, &self.group_id) {
            return Err(offsets::response(&self.topics, |_, _| code).into());
        }
        let refused = take(&mut self.topics, |topic| check.reads(&topic.name));
        add!(TxnOffsetCommit.topics, offsets::response(&refused, |_, _| TOPIC).topics)
    }
}

impl Guarded for EndTxnRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.transactional_id(&self.transactional_id) {
            return Ok(None);
        }
        Err(EndTxnResponse::default().with_error_code(TRANSACTIONAL_ID).into())
    }
}

impl Guarded for DescribeTransactionsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let refused = take(&mut self.transactional_ids, |id| check.transactional_id(id));
        let sight = check.client.sight();
        change(move |answer| {
            let ResponseKind::DescribeTransactions(answer) = answer else { return };
            for state in &mut answer.transaction_states {
                state.topics.retain(|topic| sight.has(Resource::Topic(&topic.topic)));
            }
            let one =
                |id| TransactionState::default().with_transactional_id(id).with_error_code(TRANSACTIONAL_ID);
            answer.transaction_states.extend(refused.into_iter().map(one));
        })
    }
}

impl Guarded for ListTransactionsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        let sight = check.client.sight();
        change(move |answer| {
            if let ResponseKind::ListTransactions(answer) = answer {
                answer
                    .transaction_states
                    .retain(|state| sight.has(Resource::TransactionalId(&state.transactional_id)));
            }
        })
    }
}
