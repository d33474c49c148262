//! The subset of HPACK (RFC 7541) that the light client needs. It encodes the headers of a request,
//! and finds `grpc-status` in the headers of a response. All other strings stay undecoded, which
//! saves CPU time.

use anyhow::{Context, Result};
use std::collections::VecDeque;

/// The index of the newest entry of the dynamic table.
const NEWEST_DYNAMIC_INDEX: usize = 62;
/// The most entries that fit in a dynamic table of the default size.
const ENTRIES_MAX: usize = 128;
const STATUS: &[u8] = b"grpc-status";
/// [`STATUS`] in Huffman code.
const STATUS_HUFFMAN: &[u8] = b"\x9a\xca\xc8\xb2\x12\x34\xda\x8f";

/// The encoded headers of the calls on one connection.
pub(super) struct HeaderBlocks {
    /// The block for the first call. It adds the headers to the server's table.
    pub(super) first: Vec<u8>,
    /// The block for all later calls. It only refers to the entries of that table.
    pub(super) later: Vec<u8>,
}

/// Encodes the headers of a POST with `headers`.
pub(super) fn encode(tls: bool, headers: &[(&str, &str)]) -> HeaderBlocks {
    // The static table has `:method: POST` and both values of `:scheme`.
    let mut first = vec![0x83, if tls { 0x87 } else { 0x86 }];
    let mut later = first.clone();
    for (index, (name, value)) in headers.iter().enumerate() {
        first.push(0x40);
        for text in [name, value] {
            put_integer(&mut first, 0, text.len());
            first.extend(text.bytes());
        }
        put_integer(&mut later, 0x80, NEWEST_DYNAMIC_INDEX + headers.len() - 1 - index);
    }
    HeaderBlocks { first, later }
}

/// Appends an HPACK integer with a 7-bit prefix. The part that overflows the prefix is encoded like
/// a Protobuf varint.
fn put_integer(out: &mut Vec<u8>, flag: u8, number: usize) {
    out.push(flag | number.min(127) as u8);
    if let Some(rest) = number.checked_sub(127) {
        prost::encoding::encode_varint(rest as u64, out);
    }
}

/// Decodes the header blocks of one connection. It must see all of them, in order.
#[derive(Default)]
pub(super) struct Decoder {
    /// The dynamic table, newest first: the code of each `grpc-status`, and `None` for other
    /// headers. Entries that the server has evicted may stay, because it never refers to them.
    table: VecDeque<Option<u8>>,
}

impl Decoder {
    /// Returns the `grpc-status` in `block`, if there is one.
    pub(super) fn status(&mut self, mut block: &[u8]) -> Result<Option<u8>> {
        let mut found = None;
        while let Some(&first) = block.first() {
            let status = match first {
                0x80.. => self.entry(integer(&mut block, 0x7f)?)?,
                0x40.. => {
                    let status = self.literal(&mut block, 0x3f)?;
                    self.table.push_front(status);
                    self.table.truncate(ENTRIES_MAX);
                    status
                }
                // A dynamic table size update.
                0x20.. => integer(&mut block, 0x1f).map(|_| None)?,
                _ => self.literal(&mut block, 0x0f)?,
            };
            found = found.or(status);
        }
        Ok(found)
    }

    /// Returns the status code in the table entry `index`, or `None` if the entry is another
    /// header.
    fn entry(&self, index: usize) -> Result<Option<u8>> {
        let Some(age) = index.checked_sub(NEWEST_DYNAMIC_INDEX) else { return Ok(None) };
        self.table.get(age).copied().context("a header refers to an index that is not in the HPACK table")
    }

    /// Consumes a literal header from `block`. Returns its status code, or `None` if it is another
    /// header.
    fn literal(&self, block: &mut &[u8], mask: u8) -> Result<Option<u8>> {
        let is_status = match integer(block, mask)? {
            0 => matches!(string(block)?, (false, STATUS) | (true, STATUS_HUFFMAN)),
            index => self.entry(index)?.is_some(),
        };
        let (huffman, value) = string(block)?;
        is_status.then(|| decode_status_code(huffman, value).context("grpc-status is not a number")).transpose()
    }
}

/// Consumes an HPACK integer from `block`. `mask` selects the prefix bits of its first byte.
fn integer(block: &mut &[u8], mask: u8) -> Result<usize> {
    let prefix = block.split_off_first().context("a header is cut off")? & mask;
    let rest = if prefix == mask { prost::encoding::decode_varint(block)? } else { 0 };
    Ok(usize::try_from(rest)?.saturating_add(prefix.into()))
}

/// Consumes a string from `block`. Returns whether it is Huffman-coded, and its raw bytes.
fn string<'a>(block: &mut &'a [u8]) -> Result<(bool, &'a [u8])> {
    let huffman = block.first().is_some_and(|first| *first >= 0x80);
    let length = integer(block, 0x7f)?;
    Ok((huffman, block.split_off(..length).context("a header is cut off")?))
}

/// Decodes a status code of one or two digits.
fn decode_status_code(huffman: bool, value: &[u8]) -> Option<u8> {
    if !huffman {
        return std::str::from_utf8(value).ok()?.parse().ok();
    }
    // A Huffman-coded string is padded with 1 bits.
    let mut bits = u16::from_be_bytes([*value.first()?, value.get(1).copied().unwrap_or(0xff)]);
    let mut number = None;
    for _ in 0..2 {
        // The digits 0 to 2 have codes of 5 bits, and the others of 6 bits.
        let (digit, length) = match bits >> 10 {
            0..=5 => (bits >> 11, 5),
            code @ 0x19..=0x1f => (code - 0x16, 6),
            _ => break,
        };
        number = Some(number.unwrap_or(0) * 10 + digit as u8);
        bits = !(!bits << length);
    }
    number.filter(|_| bits == u16::MAX && value.len() <= 2)
}
