//! A cache: a fixed set of keys that are read and overwritten all the time, and sometimes deleted.

use super::runner;

const KEYS: u64 = 4000;
const CHANGES: u64 = 40_000;

/// A pseudo-random number for a position in the sequence.
fn mixed(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed ^ mixed >> 32
}

#[test]
fn f26_a_cache_is_as_small_and_fast_after_any_number_of_changes() {
    runner::run("cache", |store, _, round| {
        for number in round * CHANGES..(round + 1) * CHANGES {
            let random = mixed(number);
            let key = format!("page/{}", random % KEYS);
            match random >> 40 & 7 {
                0 => assert!(store.delete(&key).unwrap().deleted <= 1),
                1..4 => {
                    let value = vec![0_u8; usize::try_from(random >> 48 & 511).unwrap()];
                    store.put(&key, value).unwrap();
                }
                _ => drop(store.get(&key).unwrap()),
            }
        }
    });
}
