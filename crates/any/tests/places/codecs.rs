//! A table returns each value that it accepts. JSON used to replace good rows by unreadable or different ones.

use std::collections::BTreeMap;
use std::fmt::Debug;

use pentad_any::{Codec, ErrorKind, Store, TableDefinition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Writes a value and compares the row with it. Returns the text of a refusal.
fn put<V: Debug + DeserializeOwned + Serialize>(codec: Option<Codec>, value: V) -> Result<(), String> {
    let store = Store::in_memory().unwrap();
    let definition = TableDefinition::<u8, V>::new("t");
    let table = store.table(codec.map_or(definition, |codec| definition.with_codec(codec)));
    if let Err(error) = table.put(1, &value) {
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(table.get(1).unwrap().is_none());
        return Err(error.to_string());
    }
    assert_eq!(format!("{:?}", table.get(1).unwrap().unwrap()), format!("{value:?}"));
    Ok(())
}

#[test]
fn json_refuses_values_that_would_become_null() {
    for codec in [None, Some(Codec::Json)] {
        assert!(put(codec, f32::NAN).unwrap_err().contains("NaN"));
        assert!(put(codec, vec![(1, Some(f64::INFINITY))]).unwrap_err().contains("infinity"));
        assert!(put(codec, BTreeMap::from([(1, Some(None::<u8>))])).unwrap_err().contains("Some(None)"));
        put(codec, Ok::<_, u8>(Some(()))).unwrap_err();
        put(codec, (None::<u8>, (), Some(Ok::<(), u8>(())), Some(Some(-0.0)), u128::MAX)).unwrap();
    }
    put(Some(Codec::Postcard), (f64::NAN, Some(None::<u8>))).unwrap();
}

#[test]
fn json_takes_exactly_the_depth_that_it_can_read() {
    #[derive(Debug, Deserialize, Serialize)]
    struct Tree(Vec<Tree>);
    let tree = |depth| (1..depth).fold(Tree(Vec::new()), |child, _| Tree(vec![child]));
    put(None, tree(127)).unwrap();
    assert!(put(None, tree(128)).unwrap_err().contains("127 levels"));
}

#[test]
fn keys_keep_their_types_inside_tagged_enums_and_flattened_fields() {
    #[derive(Clone, Debug, Deserialize, Serialize)]
    struct Maps {
        numbers: BTreeMap<i32, f32>,
        flags: BTreeMap<bool, Option<char>>,
        texts: BTreeMap<String, u8>,
    }
    #[derive(Debug, Deserialize, Serialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Maps(Maps),
    }
    #[derive(Debug, Deserialize, Serialize)]
    struct Flat {
        #[serde(flatten)]
        maps: Maps,
    }
    for texts in [&["tea"][..], &["7", "007", "true", "1e3", "", "7\n", "\"7\""]] {
        let maps = Maps {
            numbers: [(-1, 0.1), (7, 7.038531e-26)].into(),
            flags: [(false, None), (true, Some('7'))].into(),
            texts: texts.iter().map(|text| (text.to_string(), 1)).collect(),
        };
        put(None, maps.clone()).unwrap();
        put(None, Flat { maps: maps.clone() }).unwrap();
        put(None, (u128::MAX, maps.clone(), Some(Ok::<_, ()>(Tagged::Maps(maps))))).unwrap();
    }
}

#[test]
fn the_type_itself_decides() {
    #[derive(Debug, Deserialize, Serialize)]
    #[serde(tag = "kind")]
    enum Wide {
        Id { id: u128 },
    }
    assert!(put(None, Wide::Id { id: 1 }).unwrap_err().contains("cannot be read back"));

    fn or_nan<'a, D: Deserializer<'a>>(input: D) -> Result<f64, D::Error> {
        Ok(Option::deserialize(input)?.unwrap_or(f64::NAN))
    }
    #[derive(Debug, Deserialize, Serialize)]
    struct Reading(#[serde(deserialize_with = "or_nan")] f64);
    put(None, Reading(f64::NAN)).unwrap();
    put(None, Reading(f64::INFINITY)).unwrap_err();
}

/// Only a table with a named codec decoded its values, and none compared them. `pentad-core` tests each attribute.
#[test]
fn f47_a_put_refuses_a_value_that_would_change() {
    #[derive(Debug, Deserialize, Serialize)]
    enum Role {
        Guest,
        #[serde(skip)]
        _Unknown,
        Member,
        Owner,
    }
    put(Some(Codec::Postcard), Role::Guest).unwrap();
    let refusal = put(Some(Codec::Postcard), Role::Member).unwrap_err();
    assert!(refusal.contains("as another value") && refusal.contains("Codec::Json"), "{refusal}");
    put(None, Role::Member).unwrap();

    #[derive(Debug, Deserialize, Serialize)]
    #[serde(untagged)]
    enum Number {
        Small(u8),
        Large(u64),
    }
    put(None, Number::Large(500)).unwrap();
    assert!(put(None, Number::Large(5)).unwrap_err().contains("as another value"));
}
