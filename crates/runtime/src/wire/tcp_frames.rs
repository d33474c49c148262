//! Reads and writes frames on a TCP connection. `codec.rs` defines the frame format.
//!
//! The first frame in each direction is the handshake. Each later frame carries either one message
//! of the Paxos replica, or a *side frame*: a message between peers that is not part of the
//! replica's protocol (`node/side_frame.rs`).

use super::codec::{self, HEADER, Seal};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

/// A connection that transfers no data for this long is closed.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a handshake message, in bytes.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 4096;
/// The maximum buffer size, in bytes, that is allocated for a frame's body before any of the body
/// has arrived. The length in the header is not trusted beyond this size, which is enough for a
/// full batch of operations.
const PREALLOCATED_FRAME_BYTES_MAX: usize = 2 << 20;
/// When the buffer for a frame's body is full, it grows by this multiple of its current length. The
/// factor is large because each growth may copy the whole buffer.
const BUFFER_GROWTH_FACTOR: usize = 7;

/// Writes a handshake frame.
pub(crate) async fn write_frame<W: AsyncWrite + Unpin>(stream: &mut W, body: &[u8]) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(HEADER + body.len());
    codec::frame(&mut bytes, Seal::NONE, body);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Reads a frame, and returns its body of at most `length_max` bytes.
pub(crate) async fn read_frame<R: AsyncRead + Unpin>(
    stream: &mut R,
    seal: Seal,
    length_max: usize,
) -> io::Result<Vec<u8>> {
    read_frame_with_progress(stream, seal, length_max, Vec::new(), |_, _, _, _| {}).await
}

/// Like [`read_frame`], but reuses the buffer `body`, and calls `observe` whenever a piece of the
/// body arrives. `observe` gets the sizes of the piece and of the whole body in bytes, the time
/// spent waiting for the piece, and the time at which the piece arrived.
pub(crate) async fn read_frame_with_progress<R: AsyncRead + Unpin>(
    stream: &mut R,
    seal: Seal,
    length_max: usize,
    mut body: Vec<u8>,
    observe: impl Fn(usize, usize, Duration, std::time::Instant),
) -> io::Result<Vec<u8>> {
    // Shrink the reused buffer, so that an idle connection does not hold the memory of a large
    // frame.
    body.clear();
    body.shrink_to(4 << 10);
    let mut header = [0; HEADER];
    timeout(IDLE_TIMEOUT, stream.read_exact(&mut header)).await??;
    let mut arrived = Instant::now();
    let bad_header = || io::Error::new(io::ErrorKind::InvalidData, "a received frame header has a wrong checksum");
    let (length, checksum) = codec::header(seal, header).ok_or_else(bad_header)?;
    if length > length_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a received frame of {length} bytes exceeds the limit of {length_max} bytes"),
        ));
    }
    body.reserve_exact(length.min(PREALLOCATED_FRAME_BYTES_MAX));
    while let left @ 1.. = length - body.len() {
        if body.len() == body.capacity() {
            body.reserve_exact(left.min(BUFFER_GROWTH_FACTOR * body.len()));
        }
        let count = timeout_at(arrived + IDLE_TIMEOUT, stream.take(left as u64).read_buf(&mut body)).await??;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let before = std::mem::replace(&mut arrived, Instant::now());
        observe(count, length, arrived - before, arrived.into_std());
    }
    if seal.checksum(&body) != checksum {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the body of a received frame has a wrong checksum"));
    }
    Ok(body)
}
