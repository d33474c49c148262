//! Finds a NaN or an infinity in a value. `serde_json` writes `null` for those, and says nothing.

use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};
use std::fmt::Display;

/// Returns the first such float with its field, as in "the float NaN in the field `load`".
pub(super) fn find(value: &impl Serialize) -> Option<String> {
    value.serialize(Finder { field: None }).err().map(|found| found.to_string())
}

/// A serializer that writes nothing, and fails at the first non-finite float.
#[derive(Clone, Copy)]
struct Finder {
    field: Option<&'static str>,
}

impl Finder {
    fn check(self, is_finite: bool, float: impl Display) -> Result<(), Error> {
        match self.field {
            _ if is_finite => Ok(()),
            Some(field) => Err(Error::custom(format_args!("the float {float} in the field `{field}`"))),
            None => Err(Error::custom(format_args!("the float {float}"))),
        }
    }
}

/// Defines methods for values that have no parts, or whose parts follow in further calls.
macro_rules! ignore {
    ($result:ty = |$finder:tt| $value:expr; $($name:ident($($argument:ty),*))*) => {$(
        fn $name(self, $(_: $argument),*) -> Result<$result, Error> {
            let $finder = self;
            Ok($value)
        }
    )*};
}

impl Serializer for Finder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Finder;
    type SerializeTuple = Finder;
    type SerializeTupleStruct = Finder;
    type SerializeTupleVariant = Finder;
    type SerializeMap = Finder;
    type SerializeStruct = Finder;
    type SerializeStructVariant = Finder;

    ignore! { () = |_| ();
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_none() serialize_unit() serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
    }

    ignore! { Finder = |finder| finder;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&str, usize) serialize_tuple_variant(&str, u32, &str, usize)
        serialize_struct(&str, usize) serialize_struct_variant(&str, u32, &str, usize)
    }

    fn serialize_f32(self, float: f32) -> Result<(), Error> {
        self.check(float.is_finite(), float)
    }

    fn serialize_f64(self, float: f64) -> Result<(), Error> {
        self.check(float.is_finite(), float)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }
}

/// Implements serde's traits for compound values. A method with an argument gets a field's name.
macro_rules! search_parts {
    ($($name:ident: $($method:ident($($field:ident)?))+;)*) => {$(
        impl ser::$name for Finder {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($field: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.field = Some($field);)?
                value.serialize(*self)
            })+

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

search_parts! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}
