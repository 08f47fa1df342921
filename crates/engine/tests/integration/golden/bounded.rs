//! The golden image of a compressed store of version 0.1.1, whose files take a fifth of its evicting bound.
//!
//! That version counted compressed bytes. One put under 0.1.2 evicted most of the entries.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::{Compression, Options, SizeBound};

use super::committed;
use super::histories::{START_NS, STORE, environment};

const FORMER: SizeBound = SizeBound::evicting(2 << 20);
const ROWS: u64 = 4000;

fn on_image(name: &str) -> Options {
    let disk = SimDisk::from_image(0, &committed(2, name));
    Options::new().environment(environment(&disk, &SimClock::new(START_NS)))
}

/// Checks that a put evicts nothing, and returns the bound.
fn put_one(options: &Options, path: &str) -> SizeBound {
    let store = options.open(path).unwrap();
    store.put("one", "more").unwrap();
    assert_eq!(store.len(), ROWS + 1);
    let bound = store.size_bound().unwrap();
    assert!(bound.evicts());
    assert_eq!(bound.bytes() / store.size_bytes().unwrap(), 6, "the entries keep their share");
    let record = store.get_system("pentad/settings/bound-conversion").unwrap().unwrap();
    assert_eq!(*record, [FORMER.bytes(), bound.bytes()].map(u64::to_le_bytes).concat());
    bound
}

#[test]
fn f44_an_upgrade_converts_the_size_bound_once_and_says_so() {
    static WARNINGS: AtomicU64 = AtomicU64::new(0);
    for first in 0..2 {
        let plain = on_image("bounded").on_warning(|text| {
            assert!(text.contains("instead of 2097152"), "{text}");
            WARNINGS.fetch_add(1, Ordering::Relaxed);
        });
        let shown = plain.open_read_only(STORE).unwrap().size_bound().unwrap();
        let stated = plain.clone().size_bound(FORMER).compression(Compression::Lz4);
        let updated = plain.clone().size_bound(shown);
        for options in &[&plain, &stated, &plain, &updated, &stated][first..] {
            assert_eq!(put_one(options, STORE), shown);
        }
        assert_eq!(WARNINGS.swap(0, Ordering::Relaxed), 1);
    }
}

#[test]
fn f44_a_repair_keeps_the_converted_size_bound() {
    let options = on_image("bounded");
    pentad_engine::repair(Path::new(STORE), Path::new("/new"), &options, &mut |_| ()).unwrap();
    put_one(&options.size_bound(FORMER), "/new");
}

#[test]
fn f44_another_size_bound_that_holds_the_entries_is_not_converted() {
    for is_converted in [false, true] {
        let options = on_image("bounded");
        if is_converted {
            put_one(&options, STORE);
        }
        for bound in [SizeBound::refusing(6 << 20), FORMER] {
            assert_eq!(options.clone().size_bound(bound).open(STORE).unwrap().size_bound(), Some(bound));
            assert_eq!(options.open(STORE).unwrap().size_bound(), Some(bound));
        }
    }
}

/// A program that went from 2 MiB to 3 MiB with the upgrade evicted entries without a warning.
#[test]
fn f44_another_size_bound_below_the_size_is_converted() {
    static WARNINGS: AtomicU64 = AtomicU64::new(0);
    let options = on_image("bounded").size_bound(SizeBound::evicting(3 << 20)).on_warning(|text| {
        assert!(text.contains("instead of 3145728"), "{text}");
        WARNINGS.fetch_add(1, Ordering::Relaxed);
    });
    for _ in 0..2 {
        let store = options.open(STORE).unwrap();
        store.put("one", "more").unwrap();
        assert_eq!(store.len(), ROWS + 1);
        assert_eq!(WARNINGS.load(Ordering::Relaxed), 1);
    }
}

/// The image is the same store after `bound 20MiB --evict` of commit `fd162db2`, which treats bounds as 0.1.2 does.
/// The upgrade raised that bound again.
#[test]
fn f44_a_size_bound_that_a_later_version_has_applied_is_not_converted() {
    let raised = Some(SizeBound::evicting(20 << 20));
    let options = on_image("bounded-raised").on_warning(|text| panic!("{text}"));
    assert_eq!(options.open_read_only(STORE).unwrap().size_bound(), raised);
    pentad_engine::repair(Path::new(STORE), Path::new("/new"), &options, &mut |_| ()).unwrap();
    for path in [STORE, STORE, "/new"] {
        assert_eq!(options.open(path).unwrap().size_bound(), raised);
    }
}

/// The verb `bound` could not set the former number again.
#[test]
fn f44_a_literal_size_bound_ends_the_conversion() {
    for is_converted in [false, true] {
        let plain = on_image("bounded");
        if is_converted {
            put_one(&plain, STORE);
        }
        for options in [plain.clone().literal_size_bound(FORMER), plain.clone().size_bound(FORMER), plain] {
            assert_eq!(options.open(STORE).unwrap().size_bound(), Some(FORMER));
        }
    }
}
