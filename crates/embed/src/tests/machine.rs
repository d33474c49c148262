//! The state machine for tests: a map whose values cover every type in serde's data model, plus
//! some values that cannot be stored.

use crate::{Hosted, Json, StateMachine};
use serde::{Deserialize, Deserializer, Serialize, de};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Barrier;

macro_rules! derive_value_traits {
    ($($item:item)*) => {$(#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)] $item)*};
}

derive_value_traits! {
    pub(super) struct Unit;
    pub(super) struct Newtype(pub(super) Shape);
    pub(super) struct Pair(pub(super) Shape, pub(super) Shape);
    pub(super) struct Named { pub(super) first: Shape, pub(super) second: Option<Option<()>> }
    #[serde(from = "(f32, f64)", into = "(f32, f64)")]
    pub(super) struct Floats(pub(super) u32, pub(super) u64);
    pub(super) struct Measured { pub(super) load: Floats }
    #[serde(tag = "type")]
    pub(super) enum Tagged { Card { digits: u16 }, Cash }
    pub(super) struct Flat { #[serde(flatten)] pub(super) tagged: Tagged }

    pub(super) enum Shape {
        Empty,
        Scalars(bool, char, (), Unit, Floats),
        Signed((i8, i16, i32, i64, i128)),
        Unsigned((u8, u16, u32, u64, u128)),
        Text(String),
        Bytes(CString),
        Octets(Vec<u8>),
        Maybe(Option<Box<Shape>>),
        Structs { newtype: Box<Newtype>, pair: Box<Pair>, named: Box<Named> },
        List(Vec<Shape>),
        Set(BTreeSet<Shape>),
        Map(BTreeMap<(Shape, u8), Shape>),
        Wrapped(Json<Flat>),
        Tagged(Tagged),
        Flat(Flat),
        Skipped { #[serde(skip)] cache: u8 },
        Omitted { #[serde(default, skip_serializing_if = "Option::is_none")] memo: Option<u8> },
        Units(Vec<()>),
        InJson(Json<Measured>),
        Outdated(#[serde(deserialize_with = "decode_unless_next_version")] u8),
    }

    pub(super) enum Command {
        Put(Shape, Shape),
        Remove(Shape),
        Fill { items: u64, bytes: usize },
        PutUnreadable,
        ReplyUnreadable,
        PutRandom,
        PutAtOneNode,
        Panic,
        PutFloat(u64),
        Block,
    }
}

impl From<(f32, f64)> for Floats {
    fn from(floats: (f32, f64)) -> Floats {
        Floats(floats.0.to_bits(), floats.1.to_bits())
    }
}

impl From<Floats> for (f32, f64) {
    fn from(Floats(short, long): Floats) -> Self {
        (f32::from_bits(short), f64::from_bits(long))
    }
}

thread_local! {
    /// Simulates a later version of the binary, whose types have a different encoding.
    pub(super) static IS_NEXT_VERSION: Cell<bool> = const { Cell::new(false) };
}

fn decode_unless_next_version<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    if IS_NEXT_VERSION.get() { Err(de::Error::custom("unknown")) } else { u8::deserialize(from) }
}

pub(super) const UNREADABLE: Shape = Shape::Tagged(Tagged::Cash);

pub(super) fn number(number: u64) -> Shape {
    Shape::Unsigned((0, 0, 0, number, 0))
}

pub(super) fn in_json(short: f32, long: f64) -> Shape {
    Shape::InJson(Json(Measured { load: (short, long).into() }))
}

/// `Command::Block` is applied until a test waits here, too.
pub(super) static UNBLOCK: Barrier = Barrier::new(2);

/// A query panics while the state has this key.
pub(super) const PANICS: Shape = Shape::Maybe(None);

pub(super) fn put(key: u64) -> Command {
    Command::Put(number(key), Shape::Map([((number(key), 1), Shape::Empty)].into()))
}

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shapes(pub(super) BTreeMap<Shape, Shape>);

thread_local! {
    /// The number of entries that clones of a `Shapes` have copied on this thread.
    pub(super) static COPIED_ENTRIES: Cell<usize> = const { Cell::new(0) };
}

impl Clone for Shapes {
    fn clone(&self) -> Shapes {
        COPIED_ENTRIES.set(COPIED_ENTRIES.get() + self.0.len());
        Shapes(self.0.clone())
    }
}

impl StateMachine for Shapes {
    type Command = Command;
    type Reply = Option<Shape>;
    type Query = ();
    type Answer = usize;
    type Place = Shape;
    type Item = Shape;

    fn apply(&mut self, command: &Command) -> Option<Shape> {
        match command.clone() {
            Command::Put(key, value) => return self.0.insert(key, value),
            Command::Remove(key) => _ = self.0.remove(&key),
            Command::Fill { items, bytes } => {
                self.0.extend((0..items).map(|key| (number(key), Shape::Text("x".repeat(bytes)))))
            }
            Command::PutUnreadable => self.put(Shape::Empty, UNREADABLE),
            Command::ReplyUnreadable => return Some(UNREADABLE),
            Command::PutRandom => self.put(Shape::Empty, number(rand::random())),
            Command::PutAtOneNode => {
                static ONCE: std::sync::Once = std::sync::Once::new();
                ONCE.call_once(|| self.put(Shape::Empty, Shape::Empty));
            }
            Command::PutFloat(bits) => self.put(Shape::Empty, in_json(0.0, f64::from_bits(bits))),
            Command::Block => _ = UNBLOCK.wait(),
            Command::Panic => panic!("as commanded"),
        }
        None
    }

    fn query(&self, (): &()) -> usize {
        assert!(!self.0.contains_key(&PANICS), "as the state says");
        self.0.len()
    }

    fn items(&self, after: Option<&Shape>) -> impl Iterator<Item = (Shape, Shape)> {
        self.0.range((after.cloned().map_or(Unbounded, Excluded), Unbounded)).map(|(key, it)| (key.clone(), it.clone()))
    }

    fn put(&mut self, key: Shape, value: Shape) {
        self.0.insert(key, value);
    }
}

impl Hosted for Shapes {
    const NAME: &'static str = "shapes";
    const NESTING_MAX: usize = 64;

    fn brings_values(command: &Command) -> bool {
        !matches!(command, Command::Remove(_))
    }
}
