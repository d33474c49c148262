//! Makes `h2` accept requests whose `:authority` header is not a valid URI authority.
//!
//! etcd ignores this header, and etcd clients fill it with lists of endpoints, URLs and paths. `h2`
//! refuses such requests, and has no option to accept them. This socket wrapper therefore replaces
//! the value before `h2` sees it.
//!
//! A client sends the same value with every call, so the first header block decides. If its value
//! is valid, the connection passes through untouched. Otherwise every block is transcoded, because
//! HPACK lets a block refer to the fields of earlier ones. Other frames always pass as they arrive.
//!
//! Error handling is left to `h2`: starting at a malformed or abusive block, `h2` receives the
//! client's bytes unchanged. It cannot misinterpret them. Transcoded blocks add nothing to its
//! HPACK table, so a reference to one of their fields is an error, and never resolves to a
//! different field.

use crate::api::http::HEAD_BYTES_MAX;
use bytes::{Buf, BytesMut};
use hyper::http::uri::Authority;
use loona_hpack::decoder::{Decoder, DecoderError};
use loona_hpack::encoder::encode_integer_into;
use loona_hpack::huffman::HuffmanDecoder;
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The replacement for an invalid `:authority`. The domain `.invalid` is reserved (RFC 6761), so no
/// host check trusts this name.
const REPLACEMENT_AUTHORITY: &[u8] = b"authority.invalid";

/// HTTP/2's default for `SETTINGS_MAX_FRAME_SIZE`. The server must not announce more.
const FRAME_PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// HTTP/2's default for `SETTINGS_HEADER_TABLE_SIZE`. The server must not announce more.
const HPACK_TABLE_BYTES: usize = 4096;
/// Maximum number of frames in one header block. `h2` closes the connection beyond this limit.
const HEADER_BLOCK_FRAMES_MAX: usize = HEAD_BYTES_MAX / FRAME_PAYLOAD_BYTES_MAX * 5 / 4 + 2;
/// Maximum decoded size of one header block, in bytes. `h2` closes the connection beyond this
/// limit.
const DECODED_HEADER_BLOCK_BYTES_MAX: usize = 4 * HEAD_BYTES_MAX;
/// Maximum size of the Huffman-coded strings in one header block, in bytes. Their decoder works bit
/// by bit, so a block of the largest size would hold up the other connections of its thread.
const HUFFMAN_BYTES_MAX: usize = 16 << 10;
/// The size that HTTP/2 counts for each header field in addition to its name and value, in bytes.
const FIELD_OVERHEAD_BYTES: usize = 32;

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

// Frame types.
const HEADERS_FRAME: u8 = 0x1;
const CONTINUATION_FRAME: u8 = 0x9;

// Frame flags.
const END_STREAM_FLAG: u8 = 0x1;
const END_HEADERS_FLAG: u8 = 0x4;
const PADDED_FLAG: u8 = 0x8;
const PRIORITY_FLAG: u8 = 0x20;

/// Wraps a client's socket so that `h2` always reads a valid `:authority`.
pub(super) struct AuthorityRewriter<S> {
    stream: S,
    /// `None` once the connection has switched to passing all bytes through unchanged.
    transcoder: Option<Box<HeaderTranscoder>>,
    /// The bytes that `h2` reads next. The next header block is decoded only when this buffer is
    /// empty, which bounds the buffer's size.
    output: BytesMut,
}

impl<S> AuthorityRewriter<S> {
    /// Wraps `stream`, which must begin with the client's HTTP/2 preface.
    pub(super) fn new(stream: S) -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(HPACK_TABLE_BYTES);
        let transcoder = HeaderTranscoder {
            input: BytesMut::new(),
            forward_bytes: PREFACE_BYTES,
            decoder,
            has_replaced_authority: false,
        };
        AuthorityRewriter { stream, transcoder: Some(Box::new(transcoder)), output: BytesMut::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.output.is_empty() {
            let Some(transcoder) = &mut this.transcoder else {
                return Pin::new(&mut this.stream).poll_read(cx, buffer);
            };
            match transcoder.next_output() {
                Ok(output) => this.output = output,
                Err(NoOutputReason::PassThrough) => {
                    this.output = std::mem::take(&mut transcoder.input);
                    this.transcoder = None;
                }
                Err(NoOutputReason::Incomplete) => {
                    let before = buffer.filled().len();
                    ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
                    let read = &buffer.filled()[before..];
                    let is_end = read.is_empty();
                    let passed = transcoder.forward_or_buffer(read);
                    buffer.set_filled(before + passed);
                    if is_end || passed > 0 {
                        return Poll::Ready(Ok(()));
                    }
                }
            }
        }
        let count = this.output.len().min(buffer.remaining());
        buffer.put_slice(&take_first_bytes(&mut this.output, count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Removes and returns the first `count` bytes. If that is all of them, the allocation is taken
/// too, so that an idle connection keeps no buffer.
fn take_first_bytes(bytes: &mut BytesMut, count: usize) -> BytesMut {
    if count == bytes.len() { std::mem::take(bytes) } else { bytes.split_to(count) }
}

/// Why the transcoder has no output.
enum NoOutputReason {
    Incomplete,
    /// The connection needs no transcoding, or has an error that `h2` will report.
    PassThrough,
}

struct HeaderTranscoder {
    /// The client's bytes that have not been forwarded yet: at most one header block plus one read.
    input: BytesMut,
    /// How many of the next input bytes are forwarded without inspection, because they are the rest
    /// of the connection preface or of a frame that needs no rewriting.
    forward_bytes: usize,
    decoder: Decoder<'static>,
    has_replaced_authority: bool,
}

impl HeaderTranscoder {
    /// Processes bytes that were just read from the client. Returns how many leading bytes can be
    /// passed to `h2` unchanged, and buffers the rest for rewriting.
    fn forward_or_buffer(&mut self, bytes: &[u8]) -> usize {
        let passed = if self.input.is_empty() { bytes_before_header_block(bytes, &mut self.forward_bytes) } else { 0 };
        self.input.extend_from_slice(&bytes[passed..]);
        passed
    }

    fn next_output(&mut self) -> Result<BytesMut, NoOutputReason> {
        let passed = bytes_before_header_block(&self.input, &mut self.forward_bytes);
        if passed > 0 {
            return Ok(take_first_bytes(&mut self.input, passed));
        }
        let block = HeaderBlock::parse(&self.input)?;
        let fields =
            self.transcode(&block.fields).filter(|_| self.has_replaced_authority).ok_or(NoOutputReason::PassThrough)?;
        take_first_bytes(&mut self.input, block.wire_bytes);
        Ok(block.encode_frames(&fields))
    }

    /// Decodes the HPACK header block `fields`, replaces an invalid `:authority`, and re-encodes
    /// each field as a literal, without references to the HPACK table. Returns `None` if the block
    /// is malformed, or exceeds [`DECODED_HEADER_BLOCK_BYTES_MAX`] or [`HUFFMAN_BYTES_MAX`].
    fn transcode(&mut self, mut fields: &[u8]) -> Option<Vec<u8>> {
        let mut literals = Vec::new();
        let mut field = Vec::new();
        let mut decoded = 0;
        let mut huffman_bytes_left = HUFFMAN_BYTES_MAX;
        // Decode one field at a time, so that the size limit can be checked in between. The
        // decoder's callback cannot abort a whole block.
        while !fields.is_empty() {
            take_hpack_field(&mut fields, &mut field, &mut huffman_bytes_left)?;
            let outcome = self.decoder.decode_with_cb(&field, |name, value| {
                let is_refused = *name == *b":authority" && Authority::try_from(&*value).is_err();
                self.has_replaced_authority |= is_refused;
                decoded += name.len() + value.len() + FIELD_OVERHEAD_BYTES;
                if decoded < HEAD_BYTES_MAX {
                    put_literal_field(&mut literals, &name, if is_refused { REPLACEMENT_AUTHORITY } else { &value });
                }
            });
            match outcome {
                Ok(()) if decoded <= DECODED_HEADER_BLOCK_BYTES_MAX => {}
                // This was a table size update rather than a field. HPACK allows that before the
                // first field of a block.
                Err(DecoderError::SizeUpdateAtEnd) if decoded == 0 => {}
                _ => return None,
            }
        }
        if decoded >= HEAD_BYTES_MAX {
            // The headers are too large. Replace them with one oversized field, which makes `h2`
            // refuse only this request. The real fields might need so many frames that `h2` would
            // close the connection.
            literals.clear();
            put_literal_field(&mut literals, b"oversized", &vec![b'x'; HEAD_BYTES_MAX]);
        }
        Some(literals)
    }
}

/// Returns the length of the prefix of `bytes` that can be forwarded unchanged. The prefix ends at
/// the next `HEADERS` frame or incomplete frame header. If a frame extends beyond the input,
/// its remaining length is stored in `forward_bytes` for the next call.
fn bytes_before_header_block(bytes: &[u8], forward_bytes: &mut usize) -> usize {
    let mut end = *forward_bytes;
    while let Some(head) = bytes.get(end..).and_then(FrameHeader::parse).filter(|head| head.kind != HEADERS_FRAME) {
        end += FRAME_HEADER_BYTES + head.length;
    }
    *forward_bytes = end.saturating_sub(bytes.len());
    end.min(bytes.len())
}

struct FrameHeader {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl FrameHeader {
    fn parse(bytes: &[u8]) -> Option<FrameHeader> {
        let mut head = bytes.get(..FRAME_HEADER_BYTES)?;
        let length = head.get_uint(3) as usize;
        let kind = head.get_u8();
        let flags = head.get_u8();
        Some(FrameHeader { length, kind, flags, stream: head.get_u32() & 0x7fff_ffff })
    }
}

fn put_frame(output: &mut BytesMut, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    for part in [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload] {
        output.extend_from_slice(part);
    }
}

/// A `HEADERS` frame with its `CONTINUATION` frames.
struct HeaderBlock {
    first: FrameHeader,
    priority: Vec<u8>,
    fields: Vec<u8>,
    wire_bytes: usize,
}

impl HeaderBlock {
    /// Parses the header block at the start of `input`. Nothing is copied until the block is
    /// complete, since this runs again after each read.
    fn parse(input: &[u8]) -> Result<HeaderBlock, NoOutputReason> {
        let first = FrameHeader::parse(input).ok_or(NoOutputReason::Incomplete)?;
        let mut rest = input;
        let mut payloads = [&[][..]; HEADER_BLOCK_FRAMES_MAX];
        for index in 0..HEADER_BLOCK_FRAMES_MAX {
            let head = FrameHeader::parse(rest).ok_or(NoOutputReason::Incomplete)?;
            if head.length > FRAME_PAYLOAD_BYTES_MAX
                || head.stream != first.stream
                || (index > 0 && head.kind != CONTINUATION_FRAME)
            {
                return Err(NoOutputReason::PassThrough);
            }
            (payloads[index], rest) =
                rest[FRAME_HEADER_BYTES..].split_at_checked(head.length).ok_or(NoOutputReason::Incomplete)?;
            if head.flags & END_HEADERS_FLAG != 0 {
                let priority =
                    take_padding_and_priority(&mut payloads[0], first.flags).ok_or(NoOutputReason::PassThrough)?;
                return Ok(HeaderBlock {
                    first,
                    priority,
                    fields: payloads.concat(),
                    wire_bytes: input.len() - rest.len(),
                });
            }
        }
        Err(NoOutputReason::PassThrough)
    }

    /// Builds the frames of this block with `fields` as its content. Dropping padding and changing
    /// lengths is safe, because flow control counts only `DATA` frames.
    fn encode_frames(&self, fields: &[u8]) -> BytesMut {
        let payloads = [&self.priority, fields].concat();
        let mut frames = BytesMut::with_capacity(payloads.len() + HEADER_BLOCK_FRAMES_MAX * FRAME_HEADER_BYTES);
        let mut rest = &payloads[..];
        let mut kind = HEADERS_FRAME;
        let mut flags = self.first.flags & (END_STREAM_FLAG | PRIORITY_FLAG);
        while rest.len() > FRAME_PAYLOAD_BYTES_MAX {
            put_frame(&mut frames, kind, flags, self.first.stream, &rest[..FRAME_PAYLOAD_BYTES_MAX]);
            rest = &rest[FRAME_PAYLOAD_BYTES_MAX..];
            kind = CONTINUATION_FRAME;
            flags = 0;
        }
        put_frame(&mut frames, kind, flags | END_HEADERS_FLAG, self.first.stream, rest);
        frames
    }
}

/// Strips the padding and the priority from the payload of a `HEADERS` frame, and returns the
/// priority.
fn take_padding_and_priority(payload: &mut &[u8], flags: u8) -> Option<Vec<u8>> {
    let padding = if flags & PADDED_FLAG == 0 { 0 } else { *payload.split_off_first()? };
    *payload = &payload[..payload.len().checked_sub(padding.into())?];
    let length = if flags & PRIORITY_FLAG == 0 { 0 } else { PRIORITY_BYTES };
    payload.split_off(..length).map(Vec::from)
}

/// Consumes one HPACK field or table size update (RFC 7541, section 6) from `fields`, and writes it
/// to `field` with its Huffman-coded strings decoded. That is not left to [`Decoder`], which builds
/// a new [`HuffmanDecoder`] for each string, and so can take seconds for one block.
fn take_hpack_field(fields: &mut &[u8], field: &mut Vec<u8>, huffman_bytes_left: &mut usize) -> Option<()> {
    thread_local!(static HUFFMAN: RefCell<HuffmanDecoder> = RefCell::new(HuffmanDecoder::new()));

    let start = *fields;
    let (prefix_bits, is_literal) = match start.first()? {
        0x80.. => (7, false),
        0x40.. => (6, true),
        0x20.. => (5, false),
        _ => (4, true),
    };
    let has_name = take_hpack_integer(fields, prefix_bits)? == 0;
    start[..start.len() - fields.len()].clone_into(field);
    let strings = if is_literal { 1 + usize::from(has_name) } else { 0 };
    for _ in 0..strings {
        let is_huffman = fields.first()? & 0x80 != 0;
        let length = take_hpack_integer(fields, 7)?;
        let string = fields.split_off(..length)?;
        if is_huffman {
            *huffman_bytes_left = huffman_bytes_left.checked_sub(length)?;
            put_hpack_string(field, &HUFFMAN.with_borrow_mut(|decoder| decoder.decode(string)).ok()?);
        } else {
            put_hpack_string(field, string);
        }
    }
    Some(())
}

/// Consumes an HPACK integer (RFC 7541, section 5.1). As in `h2`, an integer has at most five
/// bytes.
fn take_hpack_integer(bytes: &mut &[u8], prefix_bits: u8) -> Option<usize> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(*bytes.split_off_first()?) & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = bytes.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Appends a literal field that is not added to the HPACK table (RFC 7541, section 6.2.2).
fn put_literal_field(output: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    output.push(0);
    put_hpack_string(output, name);
    put_hpack_string(output, value);
}

fn put_hpack_string(output: &mut Vec<u8>, string: &[u8]) {
    encode_integer_into(string.len(), 7, 0, output)
        .expect("encoding should succeed, because writing to a Vec cannot fail");
    output.extend_from_slice(string);
}

#[cfg(test)]
mod tests;
