//! Tests floats inside `Json`. `tests/released/roll_library.py` tests them across upgrades.

use super::cluster::TestCluster;
use super::machine::{Command, Shape, in_json};
use crate::json::FloatFindings;
use crate::{Error, Json};
use paxos_consensus::encoding::check_round_trip;
use serde::{Serialize, Serializer};

/// Release 0.5 reads this as 0.9092974268256816.
const MISREAD: f64 = 0.909_297_426_825_681_7;

#[test]
fn finite_floats_read_back_exactly() {
    let edges = [0.0, -0.0, 5e-324, f64::MIN_POSITIVE, f64::MAX, f64::MIN, 1e15, 1e16, 1e-5, 1e23];
    let mut misread = 0;
    for float in edges.into_iter().chain((0..10_000).map(|number| f64::from(number).sin())) {
        let value = in_json((float as f32).clamp(f32::MIN, f32::MAX), float);
        assert_eq!(check_round_trip(&value, 100, 64), Ok(()), "{float}");
        misread += usize::from(postcard::to_vec(&value).unwrap().windows(2).any(|text| text == b"={"));
    }
    assert!((500..2000).contains(&misread), "{misread}");
}

#[test]
fn a_short_float_survives_being_read_as_a_long_one() {
    let float = 7.038_531e-26_f32;
    let Json(read): Json<f64> = postcard::from_bytes(&postcard::to_vec(&Json(float)).unwrap()).unwrap();
    assert_eq!(read as f32, float);
}

#[test]
fn a_key_that_is_not_finite_is_named() {
    struct NanKey;
    impl Serialize for NanKey {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_map([(f64::NAN, ())])
        }
    }
    assert_eq!(FloatFindings::of(&Json(NanKey)).non_finite.as_deref(), Some("the float NaN"));
}

#[test]
fn only_a_text_that_release_0_5_would_misread_has_another_encoding() {
    let text = |float| String::from_utf8(postcard::to_vec(&in_json(0.5, float)).unwrap()[2..].into()).unwrap();
    assert_eq!(text(0.1), r#"{"load":[0.5,0.1]}"#);
    assert_eq!(text(MISREAD), r#"={"load":[0.5,0.9092974268256817]}"#);
}

#[tokio::test]
async fn other_floats_are_refused_by_name() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    for (float, name) in [(f64::NAN, "NaN"), (f64::INFINITY, "inf"), (f64::NEG_INFINITY, "-inf")] {
        let refused = node.write(Command::Put(Shape::Empty, in_json(0.0, float))).await;
        let expected = format!("the command has the float {name} in the field `load`");
        assert!(matches!(&refused, Err(Error::NotDone(why)) if why.contains(&expected)), "{refused:?}");
    }
    node.write(Command::PutFloat(f64::NAN.to_bits())).await.unwrap();
    let why = node.handle().backup().await.unwrap().save(cluster.path("backup")).unwrap_err().to_string();
    assert!(why.contains("the item at Empty has the float NaN"), "{why}");
}
