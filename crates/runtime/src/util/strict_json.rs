//! Deserializers that refuse ambiguous JSON which serde accepts by default. For example, serde
//! fills a struct from an array, in the order of the fields: it would read `["x", 9]` as `{"val":
//! "x", "ver": 9}`.

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// Deserializes a `T` from a JSON object, and refuses an array. This does not extend to the fields
/// of `T`: a nested struct needs its own `Object` wrapper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Object<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(members)).map(Object)
    }
}

/// Deserializes an optional field that may be absent, but not `null`. With `serde(default)` an
/// absent field is `None`.
pub fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A map that refuses duplicate keys. serde by itself would keep the last value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Once<T>(pub BTreeMap<String, T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Once<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(UniqueKeysVisitor(PhantomData))
    }
}

struct UniqueKeysVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for UniqueKeysVisitor<T> {
    type Value = Once<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Once<T>, A::Error> {
        let mut all = BTreeMap::new();
        while let Some((name, value)) = members.next_entry::<String, T>()? {
            if all.contains_key(&name) {
                return Err(A::Error::custom(format!("duplicate field `{name}`")));
            }
            all.insert(name, value);
        }
        Ok(Once(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Pair {
        name: String,
        #[serde(default, deserialize_with = "present")]
        number: Option<u128>,
    }

    #[test]
    fn only_an_object_with_the_right_fields_is_accepted() {
        let read = |text: &str| serde_json::from_str(text).map(|Object(pair): Object<Pair>| pair);
        let pair = |number| Pair { name: "a".into(), number };
        assert_eq!(read(r#"{"name": "a"}"#).unwrap(), pair(None));
        assert_eq!(read(&format!(r#"{{"number": {}, "name": "a"}}"#, u128::MAX)).unwrap(), pair(Some(u128::MAX)));
        for (text, words) in [
            (r#"["a", 1]"#, "sequence, expected an object"),
            (r#""a""#, "expected an object"),
            ("null", "expected an object"),
            ("{}", "missing field `name`"),
            (r#"{"name": "a", "number": null}"#, "number"),
            (r#"{"name": "a", "other": 1}"#, "unknown field `other`"),
            (r#"{"name": "a", "name": "b"}"#, "duplicate field `name`"),
            (r#"{"name": "a"} x"#, "trailing"),
        ] {
            let why = read(text).expect_err(text).to_string();
            assert!(why.contains(words), "{text}: {why}");
        }
    }
}
