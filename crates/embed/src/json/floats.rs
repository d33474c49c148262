//! Writes and reads the text of a [`Json`](super::Json) so that its floats read back exactly.
//!
//! Release 0.5 reads about one float in ten as a neighbouring value. A text with such a float
//! therefore begins with a mark that is not JSON. That release then refuses the text, in a message,
//! a store or a backup, and cannot silently get another state.

use super::non_finite;
use paxos_consensus::encoding::encoded_bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::{CompactFormatter, Formatter};
use std::cell::RefCell;
use std::io::{self, Write};

const EXACT_FLOATS_MARK: char = '=';

/// What is notable about the floats in the `Json` parts of a value.
#[derive(Debug, Default)]
pub(crate) struct FloatFindings {
    /// Names a float that JSON cannot express, with its field.
    pub(crate) non_finite: Option<String>,
}

thread_local! {
    /// Is set while [`FloatFindings::of`] encodes a value. Serde has no other way to return more
    /// than bytes from within a value.
    static FINDINGS: RefCell<Option<FloatFindings>> = const { RefCell::new(None) };
}

impl FloatFindings {
    pub(crate) fn of(value: &impl Serialize) -> FloatFindings {
        FINDINGS.set(Some(FloatFindings::default()));
        encoded_bytes(value);
        FINDINGS.take().unwrap_or_default()
    }

    /// Returns why `value` does not read back: its non-finite float if it has one, or else `why`.
    /// `what` names the value.
    pub(crate) fn explain(what: &str, value: &impl Serialize, why: String) -> String {
        let Some(float) = FloatFindings::of(value).non_finite else { return why };
        format!(
            "{what} has {float}, but `Json` can store only finite floats. Use an `Option`, or keep the float outside of `Json`"
        )
    }
}

pub(super) fn to_json(value: &impl Serialize) -> serde_json::Result<String> {
    let mut bytes = Vec::new();
    let mut misread = None;
    let written = value.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, FloatChecker(&mut misread)));
    if misread.is_some() {
        bytes.insert(0, EXACT_FLOATS_MARK as u8);
    }
    if let Some(FloatFindings { non_finite }) = FINDINGS.take() {
        let non_finite = non_finite.or_else(|| non_finite::find(value));
        FINDINGS.set(Some(FloatFindings { non_finite }));
    }
    written.map(|()| String::from_utf8(bytes).expect("JSON is UTF-8"))
}

pub(super) fn from_json<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(text.strip_prefix(EXACT_FLOATS_MARK).unwrap_or(text))
}

/// Writes compact JSON, and notes the first float that release 0.5 would misread.
struct FloatChecker<'a>(&'a mut Option<String>);

impl FloatChecker<'_> {
    fn check(&mut self, text: &[u8], is_exact: impl Fn(f64) -> bool) {
        let text = String::from_utf8_lossy(text);
        if self.0.is_none() && !parse_as_release_0_5(&text).is_some_and(is_exact) {
            *self.0 = Some(text.into());
        }
    }
}

impl Formatter for FloatChecker<'_> {
    fn write_f32<W: ?Sized + Write>(&mut self, writer: &mut W, float: f32) -> io::Result<()> {
        let mut text = Vec::new();
        CompactFormatter.write_f32(&mut text, float)?;
        // Under serde's `tag`, `untagged` and `flatten`, the text is read as an `f64` first. For
        // 7.038531e-26 the two roundings give another float, so that one is written with more
        // digits.
        if serde_json::from_slice::<f64>(&text).is_ok_and(|read| read as f32 != float) {
            return self.write_f64(writer, float.into());
        }
        self.check(&text, |read| read as f32 == float);
        writer.write_all(&text)
    }

    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, float: f64) -> io::Result<()> {
        let mut text = Vec::new();
        CompactFormatter.write_f64(&mut text, float)?;
        self.check(&text, |read| read == float);
        writer.write_all(&text)
    }
}

/// Returns what `serde_json` reads without its feature `float_roundtrip`. It converts all digits to
/// a float, and scales that by a power of ten, and so rounds up to three times.
fn parse_as_release_0_5(text: &str) -> Option<f64> {
    let power_of_ten = |exponent: i32| format!("1e{exponent}").parse::<f64>().ok();
    let (decimal, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, ""));
    let digits = format!("{whole}{fraction}").parse::<i64>().ok()? as f64;
    match exponent.parse::<i32>().ok()? - fraction.len() as i32 {
        exponent @ 0.. => Some(digits * power_of_ten(exponent)?),
        exponent @ -308.. => Some(digits / power_of_ten(-exponent)?),
        exponent => Some(digits / 1e308 / power_of_ten(-exponent - 308)?),
    }
}
