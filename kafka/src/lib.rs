//! A storage node's listener for Kafka clients: Kafka's protocol onto the handles of the node.
//!
//! This crate stores nothing and decides nothing. Records, offsets and groups are those of the node, whichever listener they came
//! through.
//!
//! Start at [`KafkaListeners`].

mod access;
mod actor;
mod admin;
mod advertised;
mod answer;
mod broker;
mod client;
mod connection;
mod controllers;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod groups;
mod guard;
mod listener;
mod metadata;
mod missing_topics;
mod offsets_view;
mod operations;
mod oversized;
mod queues;
mod records;
mod sasl;
mod seat;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod throttle;
mod topic_ids;
mod transactions;
mod visible;
mod wire;

pub use listener::{KAFKA_LISTEN, KafkaListeners, ListenerError, Serving};
