//! The two encodings of a message: protobuf, by `prost`, and the gateway's JSON.
//!
//! Two bytes of either can stand for a hundred in memory. So the fields of a request are counted,
//! and its depth is measured, before anything is allocated for them.

use crate::api::body::Body;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use paxos_model::mvcc::RequestLimits;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde_json::Value;
use std::fmt::Write;

/// The most fields of a request within the default limits. The largest transaction has less than
/// half as many.
pub(super) const FIELDS_MAX: usize = 1 << 16;
/// The deepest request. A nested transaction takes two levels, and in JSON three.
const DEPTH_MAX: usize = 64;

/// The names of an enum's values, by their numbers.
type Names = &'static [&'static str];

pub(super) trait Message: prost::Message + Field + Default + 'static {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Protobuf,
    Json,
}

impl Form {
    pub(super) fn encode(self, message: &impl Message) -> Body {
        let mut json = String::new();
        match self {
            Form::Protobuf => return message.encode_to_vec().into(),
            Form::Json => message.write_json(&[], &mut json),
        }
        json.into_bytes().into()
    }

    /// What stands between the elements of a list.
    pub(super) fn between(self) -> &'static str {
        if self == Form::Json { "," } else { "" }
    }
}

/// What the node sends.
pub(super) trait Answer: Send + 'static {
    fn encode(self, form: Form) -> impl Future<Output = Body> + Send;
}

impl<M: Message> Answer for M {
    async fn encode(self, form: Form) -> Body {
        form.encode(&self)
    }
}

/// The most fields of a request within `limits`.
pub(super) fn fields_max(limits: RequestLimits) -> usize {
    FIELDS_MAX.max(8 * limits.operations_in_all())
}

/// What a message consists of.
pub(super) trait Field: Sized {
    fn write_json(&self, names: Names, to: &mut String);

    fn from_json(value: Value, names: Names) -> Result<Self, String>;

    /// Takes those within `protobuf`, one occurrence of this field, from the `fields` left.
    fn count(_protobuf: &[u8], _depth: usize, _fields: &mut usize) -> Result<(), String> {
        Ok(())
    }
}

/// Takes one field at `depth` from those that are `left`.
fn count_field(depth: usize, left: &mut usize) -> Result<(), String> {
    if depth > DEPTH_MAX {
        return Err(format!("it nests deeper than {DEPTH_MAX} levels"));
    }
    *left = left.checked_sub(1).ok_or("it has more fields than a transaction within max_txn_ops")?;
    Ok(())
}

/// Counts the fields of a message, and hands those that may be messages to `inner`.
pub(super) fn count_fields(
    mut protobuf: &[u8],
    depth: usize,
    fields: &mut usize,
    inner: fn(u32, &[u8], usize, &mut usize) -> Result<(), String>,
) -> Result<(), String> {
    while !protobuf.is_empty() {
        count_field(depth, fields)?;
        let (tag, kind) = decode_key(&mut protobuf).map_err(|error| error.to_string())?;
        if kind != WireType::LengthDelimited {
            skip_field(kind, tag, &mut protobuf, DecodeContext::default()).map_err(|error| error.to_string())?;
            continue;
        }
        let length = decode_varint(&mut protobuf).map_err(|error| error.to_string())?;
        let parts = usize::try_from(length).ok().and_then(|length| protobuf.split_at_checked(length));
        let (field, rest) = parts.ok_or("a field is longer than its message")?;
        inner(tag, field, depth + 1, fields)?;
        protobuf = rest;
    }
    Ok(())
}

pub(super) fn from_protobuf<M: Message>(protobuf: Bytes, mut fields_max: usize) -> Result<M, String> {
    M::count(&protobuf, 1, &mut fields_max)?;
    M::decode(protobuf).map_err(|error| error.to_string())
}

/// Reads an object whose end a [`JsonScanner`] has found.
pub(super) fn from_json<M: Message>(json: &[u8]) -> Result<M, String> {
    M::from_json(serde_json::from_slice(json).map_err(|error| error.to_string())?, &[])
}

/// Finds the end of a JSON object that arrives in pieces, and looks at each byte once.
#[derive(Default)]
pub(super) struct JsonScanner {
    scanned: usize,
    depth: usize,
    fields: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    /// The length of the object at the start of `json` once it is whole. `json` only grows between
    /// calls.
    pub(super) fn length(&mut self, json: &[u8], fields_max: usize) -> Result<Option<usize>, String> {
        for byte in &json[self.scanned..] {
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string || byte.is_ascii_whitespace() => {}
                _ if self.depth == 0 && *byte != b'{' => return Err("it is no JSON object".into()),
                b'{' | b'[' | b',' => {
                    self.depth += usize::from(*byte != b',');
                    count_field(self.depth, &mut (fields_max - self.fields))?;
                    self.fields += 1;
                }
                b'}' | b']' if self.depth == 1 => return Ok(Some(std::mem::take(self).scanned)),
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Whether `key` is the `name` of a field, as it is or in camel case.
pub(super) fn is_name(key: &str, name: &str) -> bool {
    let capital = |part: &'_ str| part[..1].to_ascii_uppercase() + &part[1..];
    let camel = |(first, rest): (&str, &str)| first.to_owned() + &rest.split('_').map(capital).collect::<String>();
    key == name
        || !key.contains('_') && key.len() < name.len() && name.split_once('_').is_some_and(|it| key == camel(it))
}

fn expected(what: &str) -> String {
    format!("must be {what}")
}

/// A number, which may be in a string, and may have a fraction or an exponent if it is whole.
fn integer<T: TryFrom<i128>>(value: &Value) -> Result<T, String> {
    let text = value.as_str().map_or_else(|| value.as_number().map(ToString::to_string), |text| Some(text.into()));
    let exact = |number: &f64| number.fract() == 0.0 && number.abs() < 2_f64.powi(53);
    let parse = |text: String| text.parse().ok().or_else(|| text.parse().ok().filter(exact).map(|it| it as i128));
    text.and_then(parse).and_then(|number| T::try_from(number).ok()).ok_or_else(|| expected("a whole number in range"))
}

/// Reads the field `name` of an object. etcdctl pads the ID of a lease with zeros, in hexadecimal.
/// Such an ID is refused, since as a decimal number it names another lease.
pub(super) fn read_field<T: Field>(name: &str, value: Value, names: Names) -> Result<T, String> {
    let is_padded = |text: &str| text.len() == 16 && text.trim_start_matches('-').starts_with('0');
    if matches!(name, "ID" | "lease") && value.as_str().is_some_and(is_padded) {
        return Err(expected("a decimal number without leading zeros"));
    }
    T::from_json(value, names)
}

/// Numbers of 64 bits are strings, since not every reader of JSON has such numbers.
macro_rules! integers {
    ($($type:ty: $format:literal),*) => {$(
        impl Field for $type {
            fn write_json(&self, _: Names, to: &mut String) {
                let _ = write!(to, $format, self);
            }

            fn from_json(value: Value, _: Names) -> Result<Self, String> {
                integer(&value)
            }
        }
    )*};
}

integers!(i64: "\"{}\"", u64: "\"{}\"", u32: "{}");

/// An enum. etcd reads an unknown name as the first value, and then does what nobody has asked.
impl Field for i32 {
    fn write_json(&self, names: Names, to: &mut String) {
        let _ = write!(to, "\"{}\"", names[*self as usize]);
    }

    fn from_json(value: Value, names: Names) -> Result<Self, String> {
        match value.as_str() {
            Some(name) => match names.iter().position(|known| *known == name) {
                Some(number) => Ok(number as i32),
                None => Err(expected(&format!("one of {}", names.join(", ")))),
            },
            None => integer(&value),
        }
    }
}

impl Field for bool {
    fn write_json(&self, _: Names, to: &mut String) {
        let _ = write!(to, "{self}");
    }

    fn from_json(value: Value, _: Names) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| expected("true or false"))
    }
}

impl Field for String {
    fn write_json(&self, _: Names, to: &mut String) {
        let _ = write!(to, "{}", Value::from(self.as_str()));
    }

    fn from_json(value: Value, _: Names) -> Result<Self, String> {
        if let Value::String(text) = value { Ok(text) } else { Err(expected("a string")) }
    }
}

impl Field for Bytes {
    fn write_json(&self, _: Names, to: &mut String) {
        to.push('"');
        STANDARD.encode_string(self, to);
        to.push('"');
    }

    fn from_json(value: Value, _: Names) -> Result<Self, String> {
        let mut text = String::from_json(value, &[])?;
        // Encoders for mail break their lines, and Go's decoder takes that.
        if text.contains(['\n', '\r']) {
            text.retain(|character| !matches!(character, '\n' | '\r'));
        }
        let text = text.trim_end_matches('=');
        let decoded = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
        decoded.map(Bytes::from).map_err(|_| expected("base64"))
    }
}

impl<T: Field> Field for Box<T> {
    fn write_json(&self, names: Names, to: &mut String) {
        T::write_json(self, names, to);
    }

    fn from_json(value: Value, names: Names) -> Result<Self, String> {
        T::from_json(value, names).map(Box::new)
    }

    fn count(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count(protobuf, depth, fields)
    }
}

impl<T: Field> Field for Option<T> {
    fn write_json(&self, names: Names, to: &mut String) {
        self.iter().for_each(|field| field.write_json(names, to));
    }

    fn from_json(value: Value, names: Names) -> Result<Self, String> {
        T::from_json(value, names).map(Some)
    }

    fn count(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count(protobuf, depth, fields)
    }
}

impl<T: Field> Field for Vec<T> {
    fn write_json(&self, names: Names, to: &mut String) {
        to.push('[');
        for field in self {
            separate(to);
            field.write_json(names, to);
        }
        to.push(']');
    }

    fn from_json(value: Value, names: Names) -> Result<Self, String> {
        let Value::Array(values) = value else { return Err(expected("a list")) };
        // As in etcd, a list ignores the names that it does not know.
        let is_known = |value: &Value| names.is_empty() || value.as_str().is_none_or(|name| names.contains(&name));
        values.into_iter().filter(is_known).map(|value| T::from_json(value, names)).collect()
    }

    fn count(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count(protobuf, depth, fields)
    }
}

fn separate(to: &mut String) {
    if !to.ends_with(['{', '[']) {
        to.push(',');
    }
}

/// Writes a field of an object, unless it is zero, false or empty.
pub(super) fn write_field<T: Field + Default + PartialEq>(name: &str, field: &T, names: Names, to: &mut String) {
    if *field != T::default() {
        separate(to);
        to.extend(["\"", name, "\":"]);
        field.write_json(names, to);
    }
}

/// Declares messages. A field is `TAG name: kind`, or `TAG name "its name in JSON": kind`.
///
/// The members of a `oneof` are declared as plain fields, which is the same on the wire.
macro_rules! messages {
    ($($name:ident { $($tag:tt $field:ident $($json:literal)?: $kind:ident $(($($of:tt)*))?),* $(,)? })*) => {
        $(messages!(@next $name [] $(($tag $field [$($json,)? stringify!($field)] $kind $($($of)*)?))*);)*
    };
    (@next $name:ident $done:tt ($tag:tt $field:ident $json:tt $($kind:tt)*) $($rest:tt)*) => {
        messages!(@kind ($($kind)*) $name $done $tag $field $json $($rest)*);
    };
    (@kind (int64) $($rest:tt)*) => { messages!(@add (int64) (i64) [] $($rest)*); };
    (@kind (uint64) $($rest:tt)*) => { messages!(@add (uint64) (u64) [] $($rest)*); };
    (@kind (uint32) $($rest:tt)*) => { messages!(@add (uint32) (u32) [] $($rest)*); };
    (@kind (bool) $($rest:tt)*) => { messages!(@add (bool) (bool) [] $($rest)*); };
    (@kind (string) $($rest:tt)*) => { messages!(@add (string) (String) [] $($rest)*); };
    (@kind (bytes) $($rest:tt)*) => { messages!(@add (bytes = "bytes") (Bytes) [] $($rest)*); };
    (@kind (one_of $($names:ident)*) $($rest:tt)*) => { messages!(@add (int32) (i32) [$($names)*] $($rest)*); };
    (@kind (any_of $($names:ident)*) $($rest:tt)*) => {
        messages!(@add (int32, repeated) (Vec<i32>) [$($names)*] $($rest)*);
    };
    (@kind (list string) $($rest:tt)*) => { messages!(@add (string, repeated) (Vec<String>) [] $($rest)*); };
    (@kind (list $of:ident) $($rest:tt)*) => { messages!(@add (message, repeated) (Vec<$of>) [] $($rest)*); };
    (@kind (boxed $of:ident) $($rest:tt)*) => {
        messages!(@add (message, optional, boxed) (Option<Box<$of>>) [] $($rest)*);
    };
    (@kind ($of:ident) $($rest:tt)*) => { messages!(@add (message, optional) (Option<$of>) [] $($rest)*); };
    (@add $prost:tt $type:tt $names:tt $name:ident [$($done:tt)*] $tag:tt $field:ident $json:tt $($rest:tt)*) => {
        messages!(@next $name [$($done)* ($prost $type $names $tag $field $json)] $($rest)*);
    };
    (@next $name:ident [$((
        ($($prost:tt)*) ($($type:tt)*) [$($names:ident)*] $tag:tt $field:ident [$json:expr $(, $_:expr)?]
    ))*]) => {
        #[derive(Clone, PartialEq, prost::Message)]
        pub(super) struct $name {
            $(#[prost($($prost)*, tag = $tag)] pub(super) $field: $($type)*,)*
        }

        impl encoding::Message for $name {}

        #[allow(unused, reason = "a message may have no fields")]
        impl encoding::Field for $name {
            fn write_json(&self, _: &[&str], to: &mut String) {
                to.push('{');
                $(encoding::write_field($json, &self.$field, &[$(stringify!($names)),*], to);)*
                to.push('}');
            }

            fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
                let Value::Object(fields) = value else { return Err("must be an object".into()) };
                let mut message = Self::default();
                for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
                    $(if encoding::is_name(&key, $json) {
                        let field = encoding::read_field($json, value, &[$(stringify!($names)),*]);
                        message.$field = field.map_err(|why| format!("{key}: {why}"))?;
                        continue;
                    })*
                }
                Ok(message)
            }

            fn count(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
                encoding::count_fields(protobuf, depth, fields, |tag, inner, depth, fields| {
                    $(if tag == $tag {
                        return <$($type)* as encoding::Field>::count(inner, depth, fields);
                    })*
                    Ok(())
                })
            }
        }
    };
}

pub(super) use messages;
