//! Compares every adapter with a map: present keys, their order, and absent keys.
//!
//! The sums of a run compare the stores with each other; this says that they do not all have the same defect.

use std::collections::BTreeMap;

use super::{
    Ability, Direction, Durability, Engine, Fjall, Limit, Lmdb, Pentad, PentadEngine, Place, Reader, Redb,
    SimdRDrive,
};
use crate::data::{DataSet, Shape, Size, Sum};

const ROWS: u64 = 500;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn sum<'a>(rows: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>) -> Sum {
    let mut sum = Sum::default();
    for (key, value) in rows {
        sum.add(key);
        sum.add(value);
    }
    sum
}

fn check<E: Engine>() {
    let directory = tempfile::tempdir().unwrap();
    let data = DataSet { size: Size::V100, shape: Shape::Path, quick: true, memory_part: None };
    let place = Place {
        directory: directory.path().to_owned(),
        data,
        durability: Durability::Durable,
        retention_off: true,
        compressed: false,
    };
    let engine = E::open(&place).unwrap();
    let (keys, values) = (data.keys(0..ROWS), data.values());
    let mut model = Model::new();

    // Every tenth key stays absent. The first half is put again with other values, and the last key alone.
    for version in [0, 1] {
        let count = if version == 0 { keys.len() } else { keys.len() / 2 };
        let rows: Vec<(&[u8], &[u8])> = (0..count)
            .filter(|at| at % 10 != 0)
            .map(|at| (keys.get(at), values.get(at as u64, version)))
            .collect();
        engine.put_batch(&rows).unwrap();
        model.extend(rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
    }
    let last = keys.get(keys.len() - 1);
    let put = if E::lacks(Ability::DurablePut).is_some() { E::put } else { E::put_durable };
    put(&engine, last, b"alone").unwrap();
    model.insert(last.to_vec(), b"alone".to_vec());
    engine.sync().unwrap();

    let reader = engine.reader().unwrap();
    for key in keys.iter() {
        let (mut found, mut expected) = (Sum::default(), Sum::default());
        let is_there = reader.get(key, &mut found).unwrap();
        let value = model.get(key);
        value.iter().for_each(|value| expected.add(value));
        assert_eq!((is_there, found), (value.is_some(), expected), "{}", key.escape_ascii());
    }

    if E::lacks(Ability::Order).is_none() {
        let scan = |from, direction, rows| {
            let mut sum = Sum::default();
            (reader.scan(from, direction, rows, &mut sum).unwrap(), sum)
        };
        assert_eq!(scan(None, Direction::Forward, usize::MAX), (model.len() as u64, sum(model.iter())));
        // From a key that is there, and from two that are not.
        for from in [keys.get(1), keys.get(10), b"/srv/m".as_slice()] {
            let forward = scan(Some(from), Direction::Forward, 7);
            assert_eq!(forward.1, sum(model.range(from.to_vec()..).take(7)), "{}", from.escape_ascii());
            let backward = scan(Some(from), Direction::Backward, 7);
            assert_eq!(
                backward.1,
                sum(model.range(..=from.to_vec()).rev().take(7)),
                "{}",
                from.escape_ascii()
            );
        }
    }
    drop(reader);
    engine.close().unwrap();
}

#[test]
fn pentad_answers_as_a_map_does() {
    check::<Pentad>();
    check::<PentadEngine>();
}

#[test]
fn the_limit_answers_as_a_map_does() {
    check::<Limit>();
}

#[test]
fn simd_r_drive_answers_as_a_map_does() {
    check::<SimdRDrive>();
}

#[test]
fn lmdb_answers_as_a_map_does() {
    check::<Lmdb>();
}

#[test]
fn redb_answers_as_a_map_does() {
    check::<Redb>();
}

#[test]
fn fjall_answers_as_a_map_does() {
    check::<Fjall>();
}

#[cfg(feature = "rocksdb")]
#[test]
fn rocksdb_answers_as_a_map_does() {
    check::<super::RocksDb>();
}
