//! Serde's attributes with both codecs. A put used to succeed, and the get then returned another value or failed.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::*;
use crate::tables::codec::encode;

#[derive(Deserialize, Serialize)]
struct Id(u128);

#[derive(Deserialize, Serialize)]
enum State {
    New,
    Owned(Id),
    Done { after: Duration },
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Job {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parent_id: Option<Id>,
    states: Vec<State>,
    labels: BTreeMap<u8, (String, f64, [bool; 2])>,
    tags: HashSet<char>,
}

fn job(number: u8) -> Job {
    let done = State::Done { after: Duration::from_secs(number.into()) };
    Job {
        parent_id: Some(Id(number.into())),
        states: vec![State::New, State::Owned(Id(7)), done],
        labels: (0..number).map(|key| (key, (key.to_string(), 0.5, [true, false]))).collect(),
        tags: ('a'..='z').take(number.into()).collect(),
    }
}

/// The speed of a put depends on this. The probe reads the names of serde's types, which an update may change.
#[test]
fn a_second_value_of_a_derived_type_needs_no_trial() {
    let round_trip = RoundTrip::new();
    for codec in [Codec::Json, Codec::Postcard] {
        // A trial would refuse the missing bytes.
        assert!(round_trip.check(codec, &job(9), b"").is_err());
        encode(codec, &job(2), round_trip, Vec::new()).unwrap();
        assert!(round_trip.check(codec, &job(9), b"").is_ok(), "{codec:?}");
        assert!(round_trip.check(codec, &Job { parent_id: None, ..job(9) }, b"").is_err(), "a new path");
    }
}

/// Puts the values in their order, twice. Returns `+` for each that comes back, and `-` for each that is refused. The
/// first values are harmless where possible, so that they prove as many paths as they can.
#[track_caller]
fn outcomes<V: Debug + DeserializeOwned + PartialEq + Serialize>(codec: Codec, values: &[V]) -> String {
    let outcome = |value| match encode(codec, value, RoundTrip::new(), Vec::new()) {
        Ok(bytes) => {
            assert_eq!(decode::<V>(&bytes).as_ref(), Ok(value), "{codec:?}");
            '+'
        }
        Err(_) => '-',
    };
    let first = String::from_iter(values.iter().map(outcome));
    assert_eq!(String::from_iter(values.iter().map(outcome)), first);
    first
}

#[track_caller]
fn expect<V: Debug + DeserializeOwned + PartialEq + Serialize>(values: &[V], json: &str, postcard: &str) {
    assert_eq!([outcomes(Codec::Json, values), outcomes(Codec::Postcard, values)], [json, postcard]);
}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Deserialize, PartialEq, Serialize)] $item)* };
}

fn five() -> u8 {
    5
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

#[test]
fn f47_skipped_variants_shift_no_others() {
    types! {
        enum Role { Guest, #[serde(skip)] Unknown, Member, Owner }
        enum Old { New, #[serde(skip_deserializing)] Gone, #[serde(other)] Other }
    }
    expect(&[Role::Guest, Role::Unknown, Role::Member, Role::Owner], "+-++", "+---");
    expect(&[vec![], vec![Role::Guest], vec![Role::Guest, Role::Member]], "+++", "++-");
    expect(&[Old::New, Old::Gone], "+-", "+-");
}

#[test]
fn f47_skipped_fields_shift_no_others() {
    types! {
        struct Task { #[serde(default, skip_serializing_if = "Option::is_none")] parent: Option<u8>, retries: u8, steps: Vec<u8> }
        struct NoDefault { #[serde(skip_serializing_if = "is_zero")] count: u8 }
        struct OtherDefault { #[serde(default = "five", skip_serializing_if = "is_zero")] count: u8 }
        struct Unwritten { #[serde(skip_serializing)] count: u8 }
        struct Unread { #[serde(skip_deserializing)] count: u8 }
        struct Crossed { #[serde(default, skip_serializing)] first: u8, #[serde(skip_deserializing)] second: u8 }
        struct Pair(#[serde(default, skip_serializing)] u8, #[serde(skip_deserializing)] u8);
    }
    let task = |parent, retries, steps: [u8; 2]| Task { parent, retries, steps: steps.into() };
    // In postcard, the last task has the same bytes as the other task that it reads as.
    expect(&[task(Some(1), 0, [1, 9]), task(None, 0, [1, 9]), task(None, 1, [5, 0])], "+++", "+--");
    expect(&[1, 0].map(|count| NoDefault { count }), "+-", "+-");
    expect(&[1, 0].map(|count| OtherDefault { count }), "+-", "+-");
    expect(&[Unwritten { count: 0 }], "-", "-");
    expect(&[0, 1].map(|count| Unread { count }), "+-", "--");
    expect(&[0, 1].map(|second| Crossed { first: 0, second }), "+-", "+-");
    expect(&[Pair(0, 0), Pair(0, 1)], "+-", "+-");
}

#[test]
fn f47_names_that_differ_or_collide_lose_nothing() {
    types! {
        struct OneWay { #[serde(default, rename(serialize = "total"))] count: u8 }
        struct Swapped { #[serde(rename(serialize = "b"))] a: u8, #[serde(rename(serialize = "a"))] b: u8 }
        struct Alias { #[serde(alias = "total")] count: u8 }
        enum Twins { First, #[serde(rename(serialize = "First"))] Second }
        struct Flat { id: Option<u8>, #[serde(flatten)] rest: BTreeMap<String, u8> }
    }
    expect(&[0, 1].map(|count| OneWay { count }), "+-", "++");
    expect(&[0, 1].map(|b| Swapped { a: 0, b }), "+-", "++");
    expect(&[0, 1].map(|count| Alias { count }), "++", "++");
    expect(&[[Twins::First], [Twins::Second]], "+-", "++");
    expect(&["x", "id"].map(|key| Flat { id: None, rest: [(key.to_owned(), 1)].into() }), "+-", "--");
}

#[test]
fn f47_an_enum_keeps_its_variant() {
    types! {
        #[serde(untagged)] enum Number { Small(u8), Large(u64) }
        #[serde(untagged)] enum Shape { Line { x: u8 }, Box { x: u8, y: u8 } }
        #[serde(untagged)] enum Degrees { Celsius(f64), Kelvin(f64) }
        #[serde(tag = "kind")] enum Inside { Narrow { id: u64 }, Wide { id: u128 } }
        #[serde(tag = "kind", content = "data")] enum Beside { Text(String) }
    }
    expect(&[[Number::Small(5)], [Number::Large(500)], [Number::Large(5)]], "++-", "---");
    expect(&[[Shape::Line { x: 1 }], [Shape::Box { x: 1, y: 2 }]], "+-", "--");
    expect(&[Degrees::Celsius(1.5), Degrees::Kelvin(1.5)], "+-", "--");
    expect(&[Inside::Narrow { id: 1 }, Inside::Wide { id: 1 }], "+-", "--");
    assert_eq!(outcomes(Codec::Json, &[Beside::Text("tea".to_owned())]), "+");
}

/// A put of 0 spared all later values their trial, and 500 came back as 5.
#[test]
fn f47_code_that_only_writes_sees_every_value() {
    fn euros<S: serde::Serializer>(cents: &u64, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_u64(cents / 100)
    }
    types! {
        struct Field { #[serde(serialize_with = "euros")] cents: u64 }
        struct Newtype(#[serde(serialize_with = "euros")] u64);
        enum Variant { Cents(#[serde(serialize_with = "euros")] u64) }
        #[derive(Clone)] #[serde(into = "u64")] struct Converted(u64);
    }
    impl From<Converted> for u64 {
        fn from(Converted(cents): Converted) -> Self {
            cents / 100
        }
    }
    expect(&[0, 500].map(|cents| Field { cents }), "+-", "+-");
    expect(&[0, 500].map(|cents| vec![Newtype(cents)]), "+-", "+-");
    expect(&[0, 500].map(Variant::Cents), "+-", "+-");
    expect(&[0, 500].map(Converted), "+-", "+-");
}

#[test]
fn f47_the_code_of_a_type_sees_every_value() {
    fn clamp<'de, D: Deserializer<'de>>(input: D) -> Result<u8, D::Error> {
        Ok(u8::deserialize(input)?.min(100))
    }
    types! {
        struct Field { #[serde(deserialize_with = "clamp")] percent: u8 }
        struct Newtype(#[serde(deserialize_with = "clamp")] u8);
        enum Variant { Percent(#[serde(deserialize_with = "clamp")] u8) }
        #[serde(try_from = "u8")] struct Digit(u8);
    }
    impl TryFrom<u8> for Digit {
        type Error = &'static str;

        fn try_from(number: u8) -> Result<Self, Self::Error> {
            if number < 10 { Ok(Self(number)) } else { Err("no digit") }
        }
    }
    expect(&[1, 200].map(|percent| Field { percent }), "+-", "+-");
    expect(&[1, 200].map(Newtype), "+-", "+-");
    expect(&[1, 200].map(Variant::Percent), "+-", "+-");
    expect(&[1, 200].map(Digit), "+-", "+-");
    expect(&[None, Some(Digit(1)), Some(Digit(200))], "++-", "++-");
}

#[test]
fn f47_json_loses_nothing_in_a_null() {
    expect(&[Some(1.5), Some(f64::INFINITY), Some(f64::NEG_INFINITY), None], "+--+", "++++");
    expect(&[None, Some(Some(1)), Some(None::<u8>)], "++-", "+++");
}

#[test]
fn equal_values_in_another_form_pass() {
    types! {
        #[serde(transparent)] struct Tags { tags: HashMap<u8, HashSet<u8>> }
    }
    expect(&[Tags { tags: (0..50).map(|key| (key, (0..key).collect())).collect() }], "+", "+");
    expect(&[Cow::Borrowed("tea")], "+", "+");
    expect(&[std::net::IpAddr::from([10, 0, 0, 1])], "+", "+");
    expect(&[serde_json::json!({ "b": [1, -1, 0.1, 1.0, null], "a": {} })], "+", "-");
}
