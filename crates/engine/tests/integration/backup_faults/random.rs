//! Harms the target at random between backups, and during them.

use std::io;

use pentad_engine::ErrorKind;
use pentad_engine::env::Disk as _;
use pentad_engine::env::sim::{Fault, Op, Rng};

use super::fixture::{BACKUPS, Fixture, Way};
use crate::continuous_backup::{SECOND_NS, commit};
use crate::crash::seeds::each_seed;

/// Loses, cuts or changes a segment, a record or a marker.
fn harm_file(fixture: &Fixture, random: &mut Rng) {
    let mut files = fixture.files(BACKUPS);
    files.retain(|path| !path.ends_with("repository"));
    let Some(path) = files.get(random.index(files.len().max(1))) else { return };
    let length = fixture.disk.image()[path].len();
    let needs_scrub = match random.below(3) {
        0 if length > 0 => {
            fixture.flip(path, random.index(length));
            true
        }
        1 if length > 0 => {
            fixture.disk.truncate(path, random.below(length as u64));
            false
        }
        _ => {
            fixture.disk.remove_file(path).unwrap();
            path.extension().is_some_and(|it| it == "damaged")
        }
    };
    // Rounds read no old bytes, so only their scrub can notice a change.
    if needs_scrub && fixture.way == Way::Continuous {
        fixture.scrub();
    }
}

/// Makes the disk full, or lets it refuse a call.
fn harm_disk(fixture: &Fixture, random: &mut Rng) {
    const REFUSED: [Op; 8] =
        [Op::Open, Op::Create, Op::Read, Op::Write, Op::Sync, Op::Rename, Op::Remove, Op::Look];
    if random.chance(300) {
        fixture.disk.set_capacity(Some(fixture.disk.used_bytes() + random.below(3) * 4_096));
    } else {
        let op = REFUSED[random.index(REFUSED.len())];
        fixture.disk.inject(Fault::error(op, 1 + random.below(6), io::ErrorKind::PermissionDenied));
    }
}

/// The sound backups. A verification and a restore must agree on them.
fn count_sound(fixture: &Fixture) -> usize {
    let checks = fixture.backups().verify(None, &mut |_| ()).unwrap();
    for check in &checks {
        let restored = fixture.restore(check.number).map(drop);
        assert_eq!(check.damage.is_empty(), restored.is_ok(), "{check:?}: {restored:?}");
    }
    checks.iter().filter(|check| check.damage.is_empty()).count()
}

fn step(fixture: &Fixture, random: &mut Rng) {
    fixture.clock.advance(random.below(30_000) * SECOND_NS);
    for _ in 0..random.below(12) {
        commit(&fixture.store, random);
    }
    if random.chance(200) {
        fixture.store.compact().unwrap();
    }
    if random.chance(600) {
        harm_file(fixture, random);
    }
    if random.chance(250) {
        let had_sound = count_sound(fixture) > 0;
        if let Err(error) = fixture.backups().keep_newest(1) {
            assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
        }
        assert_eq!(count_sound(fixture) > 0, had_sound);
    }
    if random.chance(500) {
        return fixture.check(fixture.back_up().unwrap());
    }
    let result = fixture.attempt(|| harm_disk(fixture, random));
    fixture.disk.take_faults();
    fixture.disk.set_capacity(None);
    if let Ok(report) = result {
        fixture.check(report);
    }
}

#[test]
fn f38_every_reported_success_restores_from_a_harmed_target() {
    each_seed("f38_every_reported_success_restores_from_a_harmed_target", 16, |seed| {
        let mut random = Rng::new(seed);
        for fixture in Fixture::each(4_096) {
            fixture.back_up().unwrap();
            for _ in 0..16 {
                step(&fixture, &mut random);
            }
        }
    });
}
