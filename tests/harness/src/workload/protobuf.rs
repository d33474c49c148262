//! Encodes and decodes protobuf messages by the tags of their fields. This shares no code with the
//! node.

/// An encoded protobuf message.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Message(pub Vec<u8>);

pub fn message() -> Message {
    Message::default()
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Message {
    pub fn with(mut self, tag: u64, bytes: impl AsRef<[u8]>) -> Message {
        [tag << 3 | 2, bytes.as_ref().len() as u64].into_iter().for_each(|number| encode_varint(number, &mut self.0));
        self.0.extend(bytes.as_ref());
        self
    }

    pub fn with_number(mut self, tag: u64, number: i64) -> Message {
        [tag << 3, number as u64].into_iter().for_each(|number| encode_varint(number, &mut self.0));
        self
    }

    fn fields(&self, tag: u64) -> Vec<(i64, Message)> {
        let mut rest = &self.0[..];
        let mut found = Vec::new();
        while !rest.is_empty() {
            let key = decode_varint(&mut rest);
            let number = decode_varint(&mut rest);
            let (bytes, after) = rest.split_at(if key & 7 == 2 { number as usize } else { 0 });
            found.extend((key >> 3 == tag).then(|| (number as i64, Message(bytes.into()))));
            rest = after;
        }
        found
    }

    pub fn number(&self, tag: u64) -> i64 {
        self.fields(tag).first().map_or(0, |(number, _)| *number)
    }

    pub fn all(&self, tag: u64) -> Vec<Message> {
        self.fields(tag).into_iter().map(|(_, message)| message).collect()
    }

    pub fn at(&self, tag: u64) -> Message {
        self.all(tag).pop().unwrap_or_default()
    }

    pub fn text(&self, tag: u64) -> String {
        String::from_utf8_lossy(&self.at(tag).0).into()
    }

    /// Returns the revision in the response header.
    pub fn revision(&self) -> i64 {
        self.at(1).number(3)
    }
}

impl std::fmt::Debug for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Message({})", self.0.escape_ascii())
    }
}

fn encode_varint(mut number: u64, to: &mut Vec<u8>) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

fn decode_varint(from: &mut &[u8]) -> u64 {
    let length = 1 + from.iter().take_while(|byte| **byte >= 0x80).count();
    let (bytes, rest) = from.split_at(length);
    *from = rest;
    bytes.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
}
