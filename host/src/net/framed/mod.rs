//! One streaming call on a connection of its own, without HTTP/2. Records are not copied on their way.
//!
//! ```text
//!   client                                         server, at its port for gRPC
//!     greeting, opening (method, login) ---------->  gate
//!     <------------------------------- ping, or end with the refusal
//!     messages and pings <-----------------------> messages and pings
//!     end ---------------------------------------> end with a status
//! ```
//! The messages and their meaning are those of the gRPC method. A server that does not know the greeting closes the
//! connection, and the client uses gRPC. `docs/contributing/writing-a-client.md` has the bytes.

mod call;
mod frame;
#[cfg(feature = "server")]
pub mod grpc;
mod inbound;
mod outbound;
mod pieces;
#[cfg(feature = "server")]
mod serve;
#[cfg(test)]
mod tests;

pub use call::Opened;
pub use inbound::Inbound;
#[cfg(feature = "server")]
pub use serve::{Call, FramedCalls};

/// Messages from the other end of a call, over gRPC or over a framed connection.
pub type Messages<M> = futures::stream::BoxStream<'static, Result<M, tonic::Status>>;
