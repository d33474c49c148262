//! A message of etcd's API, in protobuf or in the gateway's JSON. Each field is named by both its
//! tag and its name, so one text serves both.

use crate::workload::protobuf::Message;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use paxos_store::Bytes;
use serde_json::{Map, Value};

pub(in crate::simulator::requests) enum Document {
    Protobuf(Message),
    Json(Map<String, Value>),
}

impl Document {
    pub(super) fn new(is_json: bool) -> Document {
        if is_json { Document::Json(Map::new()) } else { Document::Protobuf(Message::default()) }
    }

    fn with(self, protobuf: impl FnOnce(Message) -> Message, name: &str, json: impl FnOnce() -> Value) -> Document {
        match self {
            Document::Protobuf(message) => Document::Protobuf(protobuf(message)),
            Document::Json(mut fields) => {
                fields.insert(name.into(), json());
                Document::Json(fields)
            }
        }
    }

    pub(super) fn number(self, tag: u64, name: &str, number: i64) -> Document {
        self.with(|it| it.with_number(tag, number), name, || number.to_string().into())
    }

    pub(super) fn flag(self, tag: u64, name: &str, flag: bool) -> Document {
        self.with(|it| it.with_number(tag, flag.into()), name, || flag.into())
    }

    pub(super) fn bytes(self, tag: u64, name: &str, bytes: &[u8]) -> Document {
        self.with(|it| it.with(tag, bytes), name, || BASE64_STANDARD.encode(bytes).into())
    }

    /// Adds the value of an enum, given by its number and its name.
    pub(super) fn variant(self, tag: u64, name: &str, (number, text): (i64, &str)) -> Document {
        self.with(|it| it.with_number(tag, number), name, || text.into())
    }

    pub(super) fn variants(self, tag: u64, name: &str, all: &[(i64, &str)]) -> Document {
        let protobuf = |message| all.iter().fold(message, |it: Message, (number, _)| it.with_number(tag, *number));
        self.with(protobuf, name, || all.iter().map(|(_, text)| *text).collect())
    }

    pub(super) fn child(self, tag: u64, name: &str, child: Document) -> Document {
        match child {
            Document::Protobuf(child) => self.with(|it| it.with(tag, child), name, Value::default),
            Document::Json(child) => self.with(|it| it, name, || child.into()),
        }
    }

    pub(super) fn children(self, tag: u64, name: &str, children: Vec<Document>) -> Document {
        match self {
            Document::Protobuf(_) => children.into_iter().fold(self, |parent, child| parent.child(tag, name, child)),
            Document::Json(_) => self.with(|it| it, name, || children.into_iter().map(Document::into_json).collect()),
        }
    }

    pub(in crate::simulator::requests) fn into_json(self) -> Value {
        if let Document::Json(fields) = self { fields.into() } else { unreachable!("the document is protobuf") }
    }

    pub(in crate::simulator::requests) fn into_protobuf(self) -> Message {
        if let Document::Protobuf(message) = self { message } else { unreachable!("the document is JSON") }
    }
}

/// A response. A field that is absent or malformed has its default value.
#[derive(Debug)]
pub(in crate::simulator::requests) enum Received<'a> {
    Protobuf(Message),
    Json(&'a Value),
}

pub(super) fn decode_base64(text: &Value) -> Bytes {
    text.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok()).unwrap_or_default().into()
}

impl<'a> Received<'a> {
    pub(super) fn number(&self, tag: u64, name: &str) -> i64 {
        match self {
            Received::Protobuf(message) => message.number(tag),
            Received::Json(fields) => fields[name].as_str().and_then(|text| text.parse().ok()).unwrap_or(0),
        }
    }

    /// Reads a boolean, or whether an enum has another value than its first.
    pub(super) fn flag(&self, tag: u64, name: &str) -> bool {
        match self {
            Received::Protobuf(message) => message.number(tag) != 0,
            Received::Json(fields) => !matches!(fields[name], Value::Null | Value::Bool(false)),
        }
    }

    pub(super) fn text(&self, tag: u64, name: &str) -> String {
        match self {
            Received::Protobuf(message) => message.text(tag),
            Received::Json(fields) => fields[name].as_str().unwrap_or_default().into(),
        }
    }

    pub(super) fn bytes(&self, tag: u64, name: &str) -> Bytes {
        self.all(tag, name).pop().map(Received::into_bytes).unwrap_or_default()
    }

    pub(super) fn into_bytes(self) -> Bytes {
        match self {
            Received::Protobuf(message) => message.0.into(),
            Received::Json(text) => decode_base64(text),
        }
    }

    /// Returns the elements of a repeated field, or a single field if it is present.
    pub(super) fn all(&self, tag: u64, name: &str) -> Vec<Received<'a>> {
        match *self {
            Received::Protobuf(ref message) => message.all(tag).into_iter().map(Received::Protobuf).collect(),
            Received::Json(fields) => match &fields[name] {
                Value::Null => Vec::new(),
                Value::Array(all) => all.iter().map(Received::Json).collect(),
                one => vec![Received::Json(one)],
            },
        }
    }

    /// Returns the revision in the response header.
    pub(super) fn revision(&self) -> i64 {
        self.all(1, "header").first().map_or(0, |header| header.number(3, "revision"))
    }
}
