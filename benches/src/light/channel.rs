//! Encodes and decodes the HTTP/2 frames for unary gRPC calls of one method on one connection. This
//! module does no I/O.
//!
//! A request must fit in one frame, so only the connection's flow-control window can delay it. A
//! call must end with exactly one message and the status OK; anything else is an error.

use super::hpack::{self, Decoder};
use anyhow::{Context, Result, bail, ensure};
use prost::Message;
use std::collections::BTreeMap;

// HTTP/2 frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

// HTTP/2 frame flags.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;

/// The size of an HTTP/2 frame header, in bytes.
const FRAME_HEAD: usize = 9;
/// The size of a gRPC message's prefix, in bytes: a compression flag, and the message's length.
const MESSAGE_HEAD: usize = 5;
/// The largest frame that every server accepts, in bytes.
const FRAME_MAX: usize = 16 << 10;
/// The flow-control window that the client grants to the server, in bytes.
const RECEIVE_WINDOW: u32 = 1 << 30;

/// The state of a connection. `T` is what the caller remembers of each call.
pub(super) struct Channel<T> {
    /// The bytes that the caller must send, and then remove.
    pub(super) output: Vec<u8>,
    headers: hpack::HeaderBlocks,
    decoder: Decoder,
    next_stream: u32,
    /// The unanswered calls by stream ID, each with the response data that has arrived so far.
    calls: BTreeMap<u32, (T, Vec<u8>)>,
    send_window: usize,
    /// The number of data bytes received since the client last sent a `WINDOW_UPDATE`.
    received: u32,
}

impl<T> Channel<T> {
    pub(super) fn new(path: &str, tls: bool, token: Option<&str>) -> Channel<T> {
        let mut headers = vec![
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        headers.extend(token.map(|token| ("token", token)));
        let mut output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        put_frame(&mut output, SETTINGS, 0, 0, &[]);
        put_frame(&mut output, WINDOW_UPDATE, 0, 0, &RECEIVE_WINDOW.to_be_bytes());
        Channel {
            output,
            headers: hpack::encode(tls, &headers),
            decoder: Decoder::default(),
            next_stream: 1,
            calls: BTreeMap::new(),
            send_window: 65_535,
            received: 0,
        }
    }

    pub(super) fn open_calls(&self) -> usize {
        self.calls.len()
    }

    /// Returns whether flow control allows another call.
    pub(super) fn may_call(&self) -> bool {
        self.send_window >= FRAME_MAX
    }

    /// Appends the frames of a request to `output`, and keeps `call` until the response arrives.
    pub(super) fn call(&mut self, request: &impl Message, call: T) -> Result<()> {
        let stream = self.next_stream;
        let length = request.encoded_len();
        ensure!(MESSAGE_HEAD + length <= FRAME_MAX, "a request of {length} bytes does not fit in a frame");
        let headers = if stream > 1 { &self.headers.later } else { &self.headers.first };
        put_frame(&mut self.output, HEADERS, END_HEADERS, stream, headers);
        put_head(&mut self.output, DATA, END_STREAM, stream, MESSAGE_HEAD + length);
        self.output.push(0);
        self.output.extend((length as u32).to_be_bytes());
        request.encode(&mut self.output)?;
        self.send_window -= MESSAGE_HEAD + length;
        self.next_stream += 2;
        self.calls.insert(stream, (call, Vec::new()));
        Ok(())
    }

    /// Consumes all complete frames in `input`. For each call that has finished, invokes `answered`
    /// with the call and its response message.
    pub(super) fn receive(
        &mut self,
        input: &mut Vec<u8>,
        mut answered: impl FnMut(T, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut rest = &input[..];
        while let Some((&[l0, l1, l2, kind, flags, stream @ ..], after)) = rest.split_first_chunk::<FRAME_HEAD>() {
            let length = u32::from_be_bytes([0, l0, l1, l2]) as usize;
            let Some((body, after)) = after.split_at_checked(length) else { break };
            rest = after;
            if let Some((call, data)) = self.handle_frame(kind, flags, u32::from_be_bytes(stream), body)? {
                answered(call, single_message(&data)?)?;
            }
        }
        input.drain(..input.len() - rest.len());
        if self.received > RECEIVE_WINDOW / 2 {
            put_frame(&mut self.output, WINDOW_UPDATE, 0, 0, &std::mem::take(&mut self.received).to_be_bytes());
        }
        Ok(())
    }

    /// Handles a frame. If the frame ends a call, returns that call with its response data.
    fn handle_frame(&mut self, kind: u8, flags: u8, stream: u32, body: &[u8]) -> Result<Option<(T, Vec<u8>)>> {
        match kind {
            DATA => {
                ensure!(flags == 0, "a DATA frame has padding, or ends a call without a status");
                self.calls.get_mut(&stream).context("received data for an unknown call")?.1.extend(body);
                self.received += body.len() as u32;
            }
            HEADERS => {
                let is_plain = flags & (END_HEADERS | PADDED | PRIORITY) == END_HEADERS;
                ensure!(is_plain, "a HEADERS frame has padding, a priority or a continuation");
                let status = self.decoder.status(body)?;
                if flags & END_STREAM != 0 {
                    let status = status.context("a call ended without a gRPC status")?;
                    ensure!(status == 0, "a call failed with gRPC status {status}");
                    return self.calls.remove(&stream).context("received a status for an unknown call").map(Some);
                }
            }
            // A server may reset a stream after it has answered.
            RST_STREAM if self.calls.contains_key(&stream) => bail!("the server reset a call"),
            GOAWAY => bail!("the server is closing the connection"),
            SETTINGS if flags & ACK == 0 => put_frame(&mut self.output, SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => put_frame(&mut self.output, PING, ACK, 0, body),
            WINDOW_UPDATE if stream == 0 => self.send_window += u32::from_be_bytes(body.try_into()?) as usize,
            _ => {}
        }
        Ok(None)
    }
}

/// Extracts the message from a call's response data, which must be exactly one uncompressed
/// message.
fn single_message(data: &[u8]) -> Result<&[u8]> {
    match data.split_first_chunk::<MESSAGE_HEAD>() {
        Some((&[0, length @ ..], message)) if u32::from_be_bytes(length) as usize == message.len() => Ok(message),
        _ => bail!("an answer is not one uncompressed message"),
    }
}

fn put_head(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, length: usize) {
    out.extend(&(length as u32).to_be_bytes()[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, body: &[u8]) {
    put_head(out, kind, flags, stream, body.len());
    out.extend(body);
}
