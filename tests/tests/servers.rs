//! Tests with real servers. They share one binary, because each binary compiles and links the same generic code again.

mod alerts;
mod bad_journal;
mod bad_requests;
mod bad_start;
mod full_follower;
mod groups;
mod grpc_surface;
mod hostile;
mod interfaces;
mod memory;
mod metadata_child;
mod operating;
mod permissions;
mod second_opinion;
mod sick_controller;
mod tls;
mod unclean_election;
