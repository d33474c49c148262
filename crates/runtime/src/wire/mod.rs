//! The wire protocol: frames, handshakes and messages, their versions, and the limits on decoding.

pub mod codec;
pub(crate) mod rejection;
pub(crate) mod tcp_frames;
pub mod versions;
