//! A node and its link to fake controllers, over real loopback sockets.

mod behind;
mod fake_controller;
mod leaders;
mod whole_node;
