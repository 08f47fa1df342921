//! Random programs over all methods of `KvBackend` get the same answers from zlayer's map and from Pentad.
//!
//! Each exception is a row of the table "What differs, and why" in the guide.

use std::sync::Arc;

use pentad_interop_zlayer::Backend;
use pentad_local_backend::LocalBackend;
use pentad_testkit::Random;
use zlayer_agent::{KvError, KvStore};

const KEYS: [&str; 7] = ["", "not valid", "a", "a/1", "a/2", "b", "ä"];
const VALUES: [&[u8]; 10] =
    [b"", b"0", b"-7", b"+7", b"007", b" 7", b"9223372036854775807", b"1.5", b"text", b"\xff"];
const HOUR_NS: u64 = 3_600_000_000_000;

/// Keeps the cause of a storage error, such as "invalid number", and drops its details.
fn without_details(error: KvError) -> KvError {
    match error {
        KvError::Storage(text) => KvError::Storage(text.split(':').take(1).collect()),
        other => other,
    }
}

#[tokio::test]
async fn random_programs_get_the_same_answers() {
    for seed in 0..50 {
        let mut random = Random::new(seed);
        let original = KvStore::new();
        let backend = Backend::new(LocalBackend::in_memory().unwrap()).with_key_rules();
        let pentad = KvStore::new().with_backend(Arc::new(backend));
        macro_rules! same {
            ($method:ident($($argument:expr),*)) => {
                assert_eq!(
                    pentad.$method($($argument),*).await.map_err(without_details),
                    original.$method($($argument),*).await.map_err(without_details),
                    "seed {seed}: {}{:?}", stringify!($method), ($($argument,)*),
                )
            };
        }
        for _ in 0..300 {
            let key = random.pick(&KEYS);
            let value = random.pick(&VALUES);
            let expected = random.pick(&[None, Some(value), Some(VALUES[0])]);
            let ttl_ns = random.pick(&[0, HOUR_NS]);
            let delta = random.pick(&[0, 1, -1, i64::MIN, i64::MAX]);
            match random.below(5) {
                0 => same!(set_async(key, value)),
                1 => same!(set_with_ttl_async(key, value, ttl_ns)),
                2 => same!(delete_async(key)),
                3 => same!(increment_async(key, delta)),
                _ => same!(compare_and_swap_async(key, expected, b"5")),
            }
            same!(get_async(key));
            same!(exists_async(key));
            let mut keys = original.list_keys_async(key).await.unwrap();
            keys.sort();
            assert_eq!(pentad.list_keys_async(key).await.unwrap(), keys, "seed {seed}");
        }
    }
}
