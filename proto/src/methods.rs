//! Paths of the gRPC methods that carry records. A storage node also serves them on framed connections.

/// `Spu.Produce`.
pub const PRODUCE: &str = "/plimsoll.v1.Spu/Produce";
/// `Spu.Fetch`.
pub const FETCH: &str = "/plimsoll.v1.Spu/Fetch";
/// `Peer.Replicate`.
pub const REPLICATE: &str = "/plimsoll.v1.Peer/Replicate";
