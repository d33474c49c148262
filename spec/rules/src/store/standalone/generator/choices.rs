//! Supplies the choices from which a command is generated: either all combinations in turn, or
//! random ones from a seed.
//!
//! Each field has a usual value, a few near ones, and rare ones such as limits and invalid values.
//! A near value adds 1 to the *distance* of a command, and a rare one adds 2. So distance 2 covers
//! every pair of near values, and every rare value.

use serde::de::{self, DeserializeOwned, Visitor, value::Error};

/// The source of the choices of a generator.
#[derive(Default)]
pub struct Choices {
    /// With a seed, the choices are random.
    seed: Option<u64>,
    /// The choices to replay. Every choice after them takes its first option.
    path: Vec<usize>,
    made: usize,
    /// The distance that is left.
    left: usize,
    /// The paths to the options not tried yet, each with its remaining distance.
    pending: Vec<(Vec<usize>, usize)>,
}

impl Choices {
    /// Random choices that depend only on `seed`.
    pub fn seeded(seed: u64) -> Choices {
        Choices { seed: Some(seed), ..Choices::default() }
    }

    /// Every value that `make` can return within `distance`, each with the remaining distance.
    pub(in super::super) fn all<T>(distance: usize, mut make: impl FnMut(&mut Choices) -> T) -> Vec<(T, usize)> {
        let mut choices = Choices { pending: vec![(vec![], distance)], ..Choices::default() };
        let mut all = Vec::new();
        while let Some((path, left)) = choices.pending.pop() {
            choices.path = path;
            choices.made = 0;
            choices.left = left;
            all.push((make(&mut choices), left));
        }
        all
    }

    /// Chooses a number below `end`. Any number other than 0 costs `distance`.
    pub fn below(&mut self, end: usize, distance: usize) -> usize {
        if let Some(seed) = &mut self.seed {
            // SplitMix64.
            *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (*seed ^ (*seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            return ((mixed ^ (mixed >> 31)) % end as u64) as usize;
        }
        if self.made == self.path.len() {
            if let Some(left) = self.left.checked_sub(distance) {
                self.pending.extend((1..end).map(|option| ([&self.path[..], &[option]].concat(), left)));
            }
            self.path.push(0);
        }
        self.made += 1;
        self.path[self.made - 1]
    }

    /// Usually false. True is a near value, which a seed chooses one time in three.
    pub fn sometimes(&mut self) -> bool {
        self.below(if self.seed.is_some() { 3 } else { 2 }, 1) == 1
    }

    /// Usually false. True is a rare value, which a seed chooses one time in twelve.
    pub fn rarely(&mut self) -> bool {
        self.below(if self.seed.is_some() { 12 } else { 2 }, 2) == 1
    }

    /// Chooses any element of `all`, at no cost in distance.
    pub fn any<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len(), 0)].clone()
    }

    /// Chooses `usual`, or sometimes one of `others`.
    pub fn mostly<T: Clone>(&mut self, usual: T, others: &[T]) -> T {
        if self.sometimes() { self.any(others) } else { usual }
    }
}

/// The names of an enum's variants. The model's enums are `non_exhaustive`, so the compiler cannot
/// require a complete match. Instead, a match on these names fails the check if it lacks one.
pub(super) fn variants<T: DeserializeOwned>() -> Names {
    let mut names: Names = &[];
    let _ = T::deserialize(NameReader(&mut names));
    names
}

type Names = &'static [&'static str];

struct NameReader<'a>(&'a mut Names);

impl<'de> de::Deserializer<'de> for NameReader<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom(""))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, Error> {
        *self.0 = names;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
