//! Decoding that stops when a message has too many elements, or is nested too deeply.
//!
//! One byte can stand for an element that takes a hundred bytes in memory. So a frame of the
//! largest size could fill gigabytes of memory before the decoder notices that the frame holds no
//! message. Likewise, each level of a recursive type takes only a few bytes of the frame, but uses
//! the stack.
//!
//! [`BoundsCheckingWrapper`] wraps each of serde's deserializers, visitors and accessors, and
//! forwards every call to the wrapped object. So it sees all sequences and maps, however deeply
//! they are nested, and counts their elements.

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use std::cell::Cell;
use std::fmt;

/// Limits on the size and depth of a decoded value.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The maximum total number of elements in all sequences and maps.
    pub elements: usize,
    /// The memory that one element is assumed to take, in bytes. A larger element (by `size_of`)
    /// counts as several elements towards [`Bounds::elements`].
    pub element_bytes: usize,
    /// The maximum nesting depth.
    pub nesting: usize,
}

/// Decodes a value with the deserializer `from`. Fails if the value has more elements or deeper
/// nesting than `bounds` allows.
pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D, bounds: Bounds) -> Result<T, D::Error> {
    deserialize_with_shared_bounds(from, &Cell::new(bounds))
}

/// Like [`deserialize`], but reads the limits from `remaining`, and subtracts what the value has
/// used. If the value is nested too deeply, sets the `nesting` field of `remaining` to 0.
pub(super) fn deserialize_with_shared_bounds<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
    remaining: &Cell<Bounds>,
) -> Result<T, D::Error> {
    T::deserialize(BoundsCheckingWrapper {
        inner: from,
        remaining,
        nesting_left: remaining.get().nesting,
        counts_elements: false,
    })
}

/// Wraps a deserializer, visitor or accessor of serde, and tracks how much of the bounds remains.
struct BoundsCheckingWrapper<'a, T> {
    inner: T,
    remaining: &'a Cell<Bounds>,
    nesting_left: usize,
    /// Whether this object reads the elements of a sequence. The fields of structs and tuples are
    /// read in the same way, but are not counted: their number is fixed.
    counts_elements: bool,
}

impl<'a, T> BoundsCheckingWrapper<'a, T> {
    fn wrap<U>(&self, inner: U) -> BoundsCheckingWrapper<'a, U> {
        BoundsCheckingWrapper {
            inner,
            remaining: self.remaining,
            nesting_left: self.nesting_left,
            counts_elements: false,
        }
    }

    fn count_element<Element, E: Error>(&self) -> Result<(), E> {
        let remaining = self.remaining.get();
        let weight = size_of::<Element>().div_ceil(remaining.element_bytes).max(1);
        let elements = remaining.elements.checked_sub(weight).ok_or_else(|| E::custom("too many elements"))?;
        self.remaining.set(Bounds { elements, ..remaining });
        Ok(())
    }

    /// Wraps the deserializer of a field, an element, or the content of a variant, which is one
    /// nesting level deeper. Fails if that exceeds the maximum depth.
    fn wrap_nested<'de, D: Deserializer<'de>>(&self, from: D) -> Result<BoundsCheckingWrapper<'a, D>, D::Error> {
        let Some(nesting_left) = self.nesting_left.checked_sub(1) else {
            self.remaining.set(Bounds { nesting: 0, ..self.remaining.get() });
            return Err(D::Error::custom("nested too deeply"));
        };
        Ok(BoundsCheckingWrapper { nesting_left, ..self.wrap(from) })
    }
}

/// Defines `Deserializer` methods that wrap the visitor, and forward the call to the inner
/// deserializer.
macro_rules! forward_deserialize {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $name<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            let visitor = self.wrap(visitor);
            self.inner.$name($($argument,)* visitor)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for BoundsCheckingWrapper<'_, D> {
    type Error = D::Error;

    forward_deserialize! {
        deserialize_any();
        deserialize_bool();
        deserialize_i8();
        deserialize_i16();
        deserialize_i32();
        deserialize_i64();
        deserialize_i128();
        deserialize_u8();
        deserialize_u16();
        deserialize_u32();
        deserialize_u64();
        deserialize_u128();
        deserialize_f32();
        deserialize_f64();
        deserialize_char();
        deserialize_str();
        deserialize_string();
        deserialize_bytes();
        deserialize_byte_buf();
        deserialize_option();
        deserialize_unit();
        deserialize_unit_struct(name: &'static str);
        deserialize_newtype_struct(name: &'static str);
        deserialize_tuple(length: usize);
        deserialize_tuple_struct(name: &'static str, length: usize);
        deserialize_map();
        deserialize_struct(name: &'static str, fields: &'static [&'static str]);
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
        deserialize_identifier();
        deserialize_ignored_any();
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let visitor = BoundsCheckingWrapper { counts_elements: true, ..self.wrap(visitor) };
        self.inner.deserialize_seq(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// Defines `Visitor` methods that forward a decoded primitive value to the inner visitor.
macro_rules! forward_visit {
    ($($name:ident($type:ty);)*) => {$(
        fn $name<E: Error>(self, value: $type) -> Result<Self::Value, E> {
            self.inner.$name(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for BoundsCheckingWrapper<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    forward_visit! {
        visit_bool(bool);
        visit_i8(i8);
        visit_i16(i16);
        visit_i32(i32);
        visit_i64(i64);
        visit_i128(i128);
        visit_u8(u8);
        visit_u16(u16);
        visit_u32(u32);
        visit_u64(u64);
        visit_u128(u128);
        visit_f32(f32);
        visit_f64(f64);
        visit_char(char);
        visit_str(&str);
        visit_borrowed_str(&'de str);
        visit_string(String);
        visit_bytes(&[u8]);
        visit_borrowed_bytes(&'de [u8]);
        visit_byte_buf(Vec<u8>);
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        let from = self.wrap_nested(from)?;
        self.inner.visit_some(from)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        let from = self.wrap_nested(from)?;
        self.inner.visit_newtype_struct(from)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<Self::Value, A::Error> {
        let elements = BoundsCheckingWrapper { counts_elements: self.counts_elements, ..self.wrap(elements) };
        self.inner.visit_seq(elements)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        let entries = self.wrap(entries);
        self.inner.visit_map(entries)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<Self::Value, A::Error> {
        let variant = self.wrap(variant);
        self.inner.visit_enum(variant)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for BoundsCheckingWrapper<'_, A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let seed = self.wrap(seed);
        let element = self.inner.next_element_seed(seed)?;
        if self.counts_elements && element.is_some() {
            self.count_element::<T::Value, A::Error>()?;
        }
        Ok(element)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for BoundsCheckingWrapper<'_, A> {
    type Error = A::Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let seed = self.wrap(seed);
        self.inner.next_key_seed(seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.count_element::<T::Value, A::Error>()?;
        let seed = self.wrap(seed);
        self.inner.next_value_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for BoundsCheckingWrapper<'_, T> {
    type Value = T::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<T::Value, D::Error> {
        let from = self.wrap_nested(from)?;
        self.inner.deserialize(from)
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for BoundsCheckingWrapper<'a, A> {
    type Error = A::Error;
    type Variant = BoundsCheckingWrapper<'a, A::Variant>;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let limits = self.wrap(());
        let (value, variant) = self.inner.variant_seed(limits.wrap(seed))?;
        Ok((value, limits.wrap(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for BoundsCheckingWrapper<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        let seed = self.wrap(seed);
        self.inner.newtype_variant_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        let visitor = self.wrap(visitor);
        self.inner.tuple_variant(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let visitor = self.wrap(visitor);
        self.inner.struct_variant(fields, visitor)
    }
}
