//! The alignment of the stores that the command makes.

use pentad_engine::{Store, key_hash};

use super::copy::ends;
use crate::both::Both;
use crate::container::Container;

const IMPORT: &str = "import --format simd-r-drive old.bin";

fn with_container() -> Both {
    let both = Both::new();
    let mut container = Container::new(64);
    for number in 1..=20 {
        container.put(number.to_string(), "v".repeat(number * 30));
    }
    both.sandbox.write("old.bin", container.bytes);
    both
}

/// Whether all values of the container start at multiples of 64 in this store.
fn is_aligned(both: &Both, name: &str) -> bool {
    let store = Store::open_read_only(both.sandbox.path(name)).unwrap();
    (1..=20).all(|number| {
        let value = store.get_hashed(key_hash(number.to_string().as_bytes())).unwrap().unwrap();
        value.as_ptr().addr().is_multiple_of(64)
    })
}

/// The import and the copy made stores with 8 bytes, so a program's casts to typed slices failed.
#[test]
fn values_of_simd_r_drive_stay_aligned_in_every_successor() {
    let both = with_container();
    ends(&both, &format!("--store imported {IMPORT}"), 0, "");
    ends(&both, "copy imported copied", 0, "");
    ends(&both, "copy imported compressed --compress", 0, "");
    ends(&both, "--store imported backup backups", 0, "");
    ends(&both, "--store restored restore backups", 0, "");
    ends(&both, "--store imported repair repaired", 0, "");
    for name in ["imported", "copied", "compressed", "restored", "repaired"] {
        assert!(is_aligned(&both, name), "{name}");
        assert_eq!(ends(&both, &format!("--store {name} stats --json"), 0, "").json()[0]["alignment"], 64);
    }
}

#[test]
fn the_flag_chooses_the_alignment_and_the_remedy_of_the_warning_works() {
    let both = with_container();
    assert_eq!(ends(&both, &format!("--store OLD {IMPORT} --alignment 8"), 0, "").errors, "");
    let warning = ends(&both, &format!("--store OLD {IMPORT}"), 0, "OLD aligns its values to 8 bytes").errors;
    assert!(!is_aligned(&both, "OLD"));
    let remedy = warning.split('`').nth(1).unwrap().strip_prefix("pentad ").unwrap();
    assert_eq!(ends(&both, remedy, 0, "").errors, "");
    assert!(is_aligned(&both, "NEW"));

    ends(&both, "copy NEW compact --alignment 8", 0, "");
    assert!(!is_aligned(&both, "compact"));
    ends(&both, "copy NEW other --alignment 16", 2, "8 or 64");
    ends(&both, "copy NEW NODE --alignment 64", 2, "needs a directory");
}
