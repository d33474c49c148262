//! The two encodings of etcd's messages: protobuf (using `prost`) and the gateway's JSON.
//!
//! In either encoding, two bytes of input can decode to a hundred bytes in memory. The number of
//! fields and the nesting depth of a request are therefore checked before it is decoded.

use crate::api::body::ResponseBody;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use paxos_store::RequestLimits;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use serde_json::Value;
use std::fmt::Write;

/// Maximum number of fields in a request, including nested fields, under the default request
/// limits. The largest valid transaction has fewer than half this many.
pub(super) const DEFAULT_REQUEST_FIELDS_MAX: usize = 1 << 16;
/// Maximum nesting depth of a request. A nested transaction adds two levels in protobuf, and three
/// in JSON.
const NESTING_DEPTH_MAX: usize = 64;

/// The names of an enum's values, indexed by their numbers.
type EnumValueNames = &'static [&'static str];

pub(super) trait Message: prost::Message + MessageField + Default + 'static {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireFormat {
    Protobuf,
    Json,
}

impl WireFormat {
    pub(super) fn encode(self, message: &impl Message) -> ResponseBody {
        let mut json = String::new();
        match self {
            WireFormat::Protobuf => return message.encode_to_vec().into(),
            WireFormat::Json => message.write_json(&[], &mut json),
        }
        json.into_bytes().into()
    }

    /// Returns the separator between the elements of a list.
    pub(super) fn list_separator(self) -> &'static str {
        if self == WireFormat::Json { "," } else { "" }
    }
}

/// A response that can be encoded as protobuf or JSON.
pub(super) trait EncodeResponse: Send + 'static {
    fn encode(self, format: WireFormat) -> impl Future<Output = ResponseBody> + Send;
}

impl<M: Message> EncodeResponse for M {
    async fn encode(self, format: WireFormat) -> ResponseBody {
        format.encode(&self)
    }
}

/// Returns the maximum number of fields in a request under `limits`.
pub(super) fn request_fields_max(limits: RequestLimits) -> usize {
    DEFAULT_REQUEST_FIELDS_MAX.max(8 * limits.total_operations_max())
}

/// A Rust type that can be a field of an etcd message. Converts the field to and from JSON.
pub(super) trait MessageField: Sized {
    fn write_json(&self, names: EnumValueNames, to: &mut String);

    fn from_json(value: Value, names: EnumValueNames) -> Result<Self, String>;

    /// Counts the fields nested in `protobuf`, which encodes one value of this type. `fields` is
    /// the number of fields that the request may still contain, and is reduced by each field found.
    /// Fails if there are too many fields, or if they are nested too deeply.
    fn count_nested_fields(_protobuf: &[u8], _depth: usize, _fields: &mut usize) -> Result<(), String> {
        Ok(())
    }
}

/// Subtracts one from `left`, the number of fields that the request may still contain. Fails if
/// `left` is already 0, or if `depth` exceeds [`NESTING_DEPTH_MAX`].
fn consume_field_budget(depth: usize, left: &mut usize) -> Result<(), String> {
    if depth > NESTING_DEPTH_MAX {
        return Err(format!("the request message nests deeper than {NESTING_DEPTH_MAX} levels"));
    }
    *left = left.checked_sub(1).ok_or("the request message has more fields than max_txn_ops allows")?;
    Ok(())
}

/// Counts the fields of the encoded message `protobuf` against a budget. `fields` is the number of
/// fields that the request may still contain, and is reduced by each field found. Calls `inner` for
/// each field that may be a nested message, to count the fields inside it.
pub(super) fn check_field_budget(
    mut protobuf: &[u8],
    depth: usize,
    fields: &mut usize,
    inner: fn(u32, &[u8], usize, &mut usize) -> Result<(), String>,
) -> Result<(), String> {
    while !protobuf.is_empty() {
        consume_field_budget(depth, fields)?;
        let (tag, kind) = decode_key(&mut protobuf).map_err(|error| error.to_string())?;
        if kind != WireType::LengthDelimited {
            skip_field(kind, tag, &mut protobuf, DecodeContext::default()).map_err(|error| error.to_string())?;
            continue;
        }
        let length = decode_varint(&mut protobuf).map_err(|error| error.to_string())?;
        let parts = usize::try_from(length).ok().and_then(|length| protobuf.split_at_checked(length));
        let (field, rest) = parts.ok_or("a protobuf field extends beyond the end of its message")?;
        inner(tag, field, depth + 1, fields)?;
        protobuf = rest;
    }
    Ok(())
}

pub(super) fn from_protobuf<M: Message>(protobuf: Bytes, mut request_fields_max: usize) -> Result<M, String> {
    M::count_nested_fields(&protobuf, 1, &mut request_fields_max)?;
    M::decode(protobuf).map_err(|error| error.to_string())
}

/// Decodes a JSON object whose end a [`JsonScanner`] has found.
pub(super) fn from_json<M: Message>(json: &[u8]) -> Result<M, String> {
    M::from_json(serde_json::from_slice(json).map_err(|error| error.to_string())?, &[])
}

/// Finds the end of a JSON object that arrives in pieces, scanning each byte only once.
#[derive(Default)]
pub(super) struct JsonScanner {
    scanned: usize,
    depth: usize,
    fields: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    /// Returns the length of the object at the start of `json`, or `None` if the object is still
    /// incomplete. In that case, call this again with the same bytes and any new ones appended.
    pub(super) fn scan_object_length(
        &mut self,
        json: &[u8],
        request_fields_max: usize,
    ) -> Result<Option<usize>, String> {
        for byte in &json[self.scanned..] {
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string || byte.is_ascii_whitespace() => {}
                _ if self.depth == 0 && *byte != b'{' => return Err("the body is not a JSON object".into()),
                b'{' | b'[' | b',' => {
                    self.depth += usize::from(*byte != b',');
                    consume_field_budget(self.depth, &mut (request_fields_max - self.fields))?;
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

/// Whether `key` matches the field `name`, either exactly or in camel case.
pub(super) fn matches_field_name(key: &str, name: &str) -> bool {
    let capital = |part: &'_ str| part[..1].to_ascii_uppercase() + &part[1..];
    let camel = |(first, rest): (&str, &str)| first.to_owned() + &rest.split('_').map(capital).collect::<String>();
    key == name
        || !key.contains('_') && key.len() < name.len() && name.split_once('_').is_some_and(|it| key == camel(it))
}

fn expected_value_message(what: &str) -> String {
    format!("must be {what}")
}

/// Parses an integer from a JSON number or string. A fraction or an exponent is accepted if the
/// value is whole.
fn parse_integer<T: TryFrom<i128>>(value: &Value) -> Result<T, String> {
    let text = value.as_str().map_or_else(|| value.as_number().map(ToString::to_string), |text| Some(text.into()));
    let exact = |number: &f64| number.fract() == 0.0 && number.abs() < 2_f64.powi(53);
    let parse = |text: String| text.parse().ok().or_else(|| text.parse().ok().filter(exact).map(|it| it as i128));
    text.and_then(parse)
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(|| expected_value_message("an integer within the range of the field's type"))
}

/// Parses the value of the field `name`.
///
/// etcdctl prints lease IDs in hexadecimal, padded with zeros. An ID in that form is refused,
/// because read as a decimal number it would identify a different lease.
pub(super) fn parse_json_field<T: MessageField>(name: &str, value: Value, names: EnumValueNames) -> Result<T, String> {
    let is_padded = |text: &str| text.len() == 16 && text.trim_start_matches('-').starts_with('0');
    if matches!(name, "ID" | "lease") && value.as_str().is_some_and(is_padded) {
        return Err(expected_value_message("a decimal number without leading zeros"));
    }
    T::from_json(value, names)
}

/// Implements [`MessageField`] for integers. 64-bit integers are written as strings, since some
/// JSON parsers cannot represent them.
macro_rules! impl_field_for_integers {
    ($($type:ty: $format:literal),*) => {$(
        impl MessageField for $type {
            fn write_json(&self, _: EnumValueNames, to: &mut String) {
                let _ = write!(to, $format, self);
            }

            fn from_json(value: Value, _: EnumValueNames) -> Result<Self, String> {
                parse_integer(&value)
            }
        }
    )*};
}

impl_field_for_integers!(i64: "\"{}\"", u64: "\"{}\"", u32: "{}");

/// An `i32` field is a protobuf enum, which JSON represents by the names of its values. An unknown
/// name is rejected. etcd instead treats it as the enum's first value, and so executes a request
/// that the client did not intend.
impl MessageField for i32 {
    fn write_json(&self, names: EnumValueNames, to: &mut String) {
        let _ = write!(to, "\"{}\"", names[*self as usize]);
    }

    fn from_json(value: Value, names: EnumValueNames) -> Result<Self, String> {
        match value.as_str() {
            Some(name) => match names.iter().position(|known| *known == name) {
                Some(number) => Ok(number as i32),
                None => Err(expected_value_message(&format!("one of {}", names.join(", ")))),
            },
            None => parse_integer(&value),
        }
    }
}

impl MessageField for bool {
    fn write_json(&self, _: EnumValueNames, to: &mut String) {
        let _ = write!(to, "{self}");
    }

    fn from_json(value: Value, _: EnumValueNames) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| expected_value_message("true or false"))
    }
}

impl MessageField for String {
    fn write_json(&self, _: EnumValueNames, to: &mut String) {
        let _ = write!(to, "{}", Value::from(self.as_str()));
    }

    fn from_json(value: Value, _: EnumValueNames) -> Result<Self, String> {
        if let Value::String(text) = value { Ok(text) } else { Err(expected_value_message("a string")) }
    }
}

impl MessageField for Bytes {
    fn write_json(&self, _: EnumValueNames, to: &mut String) {
        to.push('"');
        STANDARD.encode_string(self, to);
        to.push('"');
    }

    fn from_json(value: Value, _: EnumValueNames) -> Result<Self, String> {
        let mut text = String::from_json(value, &[])?;
        // MIME encoders insert line breaks, and Go's decoder accepts them.
        if text.contains(['\n', '\r']) {
            text.retain(|character| !matches!(character, '\n' | '\r'));
        }
        let text = text.trim_end_matches('=');
        let decoded = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
        decoded.map(Bytes::from).map_err(|_| expected_value_message("base64"))
    }
}

impl<T: MessageField> MessageField for Box<T> {
    fn write_json(&self, names: EnumValueNames, to: &mut String) {
        T::write_json(self, names, to);
    }

    fn from_json(value: Value, names: EnumValueNames) -> Result<Self, String> {
        T::from_json(value, names).map(Box::new)
    }

    fn count_nested_fields(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count_nested_fields(protobuf, depth, fields)
    }
}

impl<T: MessageField> MessageField for Option<T> {
    fn write_json(&self, names: EnumValueNames, to: &mut String) {
        self.iter().for_each(|field| field.write_json(names, to));
    }

    fn from_json(value: Value, names: EnumValueNames) -> Result<Self, String> {
        T::from_json(value, names).map(Some)
    }

    fn count_nested_fields(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count_nested_fields(protobuf, depth, fields)
    }
}

impl<T: MessageField> MessageField for Vec<T> {
    fn write_json(&self, names: EnumValueNames, to: &mut String) {
        to.push('[');
        for field in self {
            push_comma_if_needed(to);
            field.write_json(names, to);
        }
        to.push(']');
    }

    fn from_json(value: Value, names: EnumValueNames) -> Result<Self, String> {
        let Value::Array(values) = value else { return Err(expected_value_message("a list")) };
        // As in etcd, unknown enum names in a list are ignored.
        let is_known = |value: &Value| names.is_empty() || value.as_str().is_none_or(|name| names.contains(&name));
        values.into_iter().filter(is_known).map(|value| T::from_json(value, names)).collect()
    }

    fn count_nested_fields(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
        T::count_nested_fields(protobuf, depth, fields)
    }
}

fn push_comma_if_needed(to: &mut String) {
    if !to.ends_with(['{', '[']) {
        to.push(',');
    }
}

/// Writes a field of an object, unless it is zero, false or empty.
pub(super) fn write_json_field<T: MessageField + Default + PartialEq>(
    name: &str,
    field: &T,
    names: EnumValueNames,
    to: &mut String,
) {
    if *field != T::default() {
        push_comma_if_needed(to);
        to.extend(["\"", name, "\":"]);
        field.write_json(names, to);
    }
}

/// Declares the structs of etcd's messages. Each field is written as `TAG name: kind`, where `TAG`
/// is its protobuf field number. If its name in JSON differs, write `TAG name "JSON name": kind`.
///
/// The members of a protobuf `oneof` are declared as ordinary fields, since both have the same
/// encoding.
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
        impl encoding::MessageField for $name {
            fn write_json(&self, _: &[&str], to: &mut String) {
                to.push('{');
                $(encoding::write_json_field($json, &self.$field, &[$(stringify!($names)),*], to);)*
                to.push('}');
            }

            fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
                let Value::Object(fields) = value else { return Err("must be an object".into()) };
                let mut message = Self::default();
                for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
                    $(if encoding::matches_field_name(&key, $json) {
                        let field = encoding::parse_json_field($json, value, &[$(stringify!($names)),*]);
                        message.$field = field.map_err(|why| format!("{key}: {why}"))?;
                        continue;
                    })*
                }
                Ok(message)
            }

            fn count_nested_fields(protobuf: &[u8], depth: usize, fields: &mut usize) -> Result<(), String> {
                encoding::check_field_budget(protobuf, depth, fields, |tag, inner, depth, fields| {
                    $(if tag == $tag {
                        return <$($type)* as encoding::MessageField>::count_nested_fields(inner, depth, fields);
                    })*
                    Ok(())
                })
            }
        }
    };
}

pub(super) use messages;
