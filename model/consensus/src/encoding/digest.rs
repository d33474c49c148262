//! Hashes any serializable value so that the hash stays the same under ordinary changes to the
//! value's type.
//!
//! Fields and variants are identified by their position, not by their name. A field that is zero,
//! empty or `None` does not affect the hash, so a new field with such a default can be appended.
//! Numbers are hashed by value, so a `u32` can become a `u64`. Nothing depends on the compiler or
//! the CPU.

use serde::ser::{self, Serialize, Serializer};
use std::any::type_name;
use std::collections::VecDeque;
use std::fmt::Error;

/// A running hash of serialized values. It is not cryptographic, because members are trusted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// The hash of the bytes written so far.
    pub hash: u64,
    /// The approximate number of bytes hashed so far. The names of fields and variants are not
    /// counted, because they are not hashed.
    pub bytes: usize,
    /// The index of the next field or element.
    next_index: u64,
    /// Whether this is a part of a value that [`Digest::UNORDERED`] wraps.
    ignores_order: bool,
}

impl Digest {
    /// Within a newtype struct of this name, order affects the hash only in a `Vec` or a
    /// `VecDeque`. Equal values of a `HashMap` or a `HashSet` then have equal hashes.
    pub const UNORDERED: &str = "paxos::Unordered";

    /// Adds `value` to the hash. A value that cannot be serialized counts as empty.
    pub fn push<T: Serialize + ?Sized>(&mut self, value: &T) {
        let part = self.of_part(value);
        self.next_index += 1;
        if part.bytes > 0 {
            *self = Digest { bytes: self.bytes + part.bytes, ..self.mix_word(self.next_index).mix_word(part.hash) };
        }
    }

    fn of_part<T: Serialize + ?Sized>(self, value: &T) -> Digest {
        value.serialize(Digest { ignores_order: self.ignores_order, ..Digest::default() }).unwrap_or_default()
    }

    /// Adds an element of a list, or an entry of a map, so that its position does not matter.
    fn push_unordered<T: Serialize + ?Sized>(&mut self, value: &T) {
        let part = self.of_part(value).mix_word(0);
        self.hash = self.hash.wrapping_add(part.hash);
        self.bytes += part.bytes;
        self.next_index += 1;
    }

    fn mix_word(self, word: u64) -> Digest {
        let hash = (self.hash ^ word).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Digest { hash: hash ^ (hash >> 29), bytes: self.bytes + 8, ..self }
    }

    fn mix_number(self, number: u128) -> Digest {
        if number == 0 { self } else { self.mix_word(number as u64).mix_word((number >> 64) as u64) }
    }

    fn with_value_appended<T: Serialize + ?Sized>(mut self, value: &T) -> Digest {
        self.push(value);
        self
    }
}

/// Defines `Serializer` methods from lines of the form `name(arguments) => digest;`. Each method
/// returns `Ok(digest)`.
macro_rules! serializer_methods {
    ($self:ident; $($name:ident$(<$T:ident>)?($($argument:tt: $type:ty),*) => $digest:expr;)*) => {$(
        fn $name$(<$T: Serialize + ?Sized>)?($self, $($argument: $type),*) -> Result<Digest, Error> {
            Ok($digest)
        }
    )*};
}

impl Serializer for Digest {
    type Ok = Digest;
    type Error = Error;
    type SerializeSeq = Digest;
    type SerializeTuple = Digest;
    type SerializeTupleStruct = Digest;
    type SerializeTupleVariant = Digest;
    type SerializeMap = Digest;
    type SerializeStruct = Digest;
    type SerializeStructVariant = Digest;

    serializer_methods! { self;
        serialize_bool(value: bool) => self.mix_number(value.into());
        serialize_char(value: char) => self.mix_number(value.into());
        serialize_u8(value: u8) => self.mix_number(value.into());
        serialize_u16(value: u16) => self.mix_number(value.into());
        serialize_u32(value: u32) => self.mix_number(value.into());
        serialize_u64(value: u64) => self.mix_number(value.into());
        serialize_u128(value: u128) => self.mix_number(value);
        serialize_i8(value: i8) => self.mix_number(value as u128);
        serialize_i16(value: i16) => self.mix_number(value as u128);
        serialize_i32(value: i32) => self.mix_number(value as u128);
        serialize_i64(value: i64) => self.mix_number(value as u128);
        serialize_i128(value: i128) => self.mix_number(value as u128);
        serialize_f32(value: f32) => self.mix_number(value.to_bits().into());
        serialize_f64(value: f64) => self.mix_number(value.to_bits().into());
        serialize_str(text: &str) => self.serialize_bytes(text.as_bytes())?;
        serialize_bytes(bytes: &[u8]) => {
            let words = bytes.chunks(8).map(|chunk| chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
            words.fold(self.mix_number(bytes.len() as u128), Digest::mix_word)
        };
        serialize_none() => self;
        serialize_some<T>(value: &T) => self.with_value_appended(&true).with_value_appended(value);
        serialize_unit() => self;
        serialize_unit_struct(_: &str) => self;
        serialize_unit_variant(_: &str, index: u32, _: &str) => self.with_value_appended(&index);
        serialize_newtype_struct<T>(name: &str, value: &T) => value.serialize(Digest { ignores_order: self.ignores_order || name == Digest::UNORDERED, ..self })?;
        serialize_newtype_variant<T>(_: &str, index: u32, _: &str, value: &T) => self.with_value_appended(&index).with_value_appended(value);
        serialize_seq(_: Option<usize>) => self;
        serialize_tuple(_: usize) => self;
        serialize_tuple_struct(_: &str, _: usize) => self;
        serialize_tuple_variant(_: &str, index: u32, _: &str, _: usize) => self.with_value_appended(&index);
        serialize_map(_: Option<usize>) => self;
        serialize_struct(_: &str, _: usize) => self;
        serialize_struct_variant(_: &str, index: u32, _: &str, _: usize) => self.with_value_appended(&index);
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(mut self, elements: I) -> Result<Digest, Error> {
        let add = if self.ignores_order && !is_list(type_name::<I>()) { Digest::push_unordered } else { Digest::push };
        elements.into_iter().for_each(|element| add(&mut self, &element));
        ser::SerializeSeq::end(self)
    }
}

/// Whether the collection with this type name has an order of its own. Serde presents a `HashSet`
/// exactly as it does a `Vec`, so only the name tells them apart. The names that it is compared
/// with come from the same compiler.
fn is_list(name: &str) -> bool {
    let lists = [type_name::<&Vec<()>>(), type_name::<&VecDeque<()>>()];
    lists.iter().any(|list| list.split('<').next() == name.split('<').next())
}

impl ser::SerializeSeq for Digest {
    type Ok = Digest;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        if self.ignores_order {
            self.push_unordered(value)
        } else {
            self.push(value)
        }
        Ok(())
    }

    /// Adds the number of elements, because one that is zero or empty does not affect the hash.
    fn end(self) -> Result<Digest, Error> {
        Ok(self.mix_number(self.next_index.into()))
    }
}

impl ser::SerializeMap for Digest {
    type Ok = Digest;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        ser::SerializeSeq::serialize_element(self, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        ser::SerializeSeq::serialize_element(self, value)
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<(), Error> {
        if self.ignores_order {
            self.push_unordered(&(key, value));
            return Ok(());
        }
        self.serialize_key(key).and_then(|()| self.serialize_value(value))
    }

    fn end(self) -> Result<Digest, Error> {
        ser::SerializeSeq::end(self)
    }
}

/// Implements serde's traits for tuples and structs, one trait for each line of the macro's input.
macro_rules! impl_compound_serializers {
    ($($name:ident: $($method:ident($($field:ty)?)),+ $(, ~$skip:ident)?;)*) => {$(
        impl ser::$name for Digest {
            type Ok = Digest;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $field,)? value: &T) -> Result<(), Error> {
                self.push(value);
                Ok(())
            })+

            $(fn $skip(&mut self, _: &str) -> Result<(), Error> {
                self.push(&());
                Ok(())
            })?

            fn end(self) -> Result<Digest, Error> {
                Ok(self)
            }
        }
    )*};
}

impl_compound_serializers! {
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(&str), ~skip_field;
    SerializeStructVariant: serialize_field(&str), ~skip_field;
}
