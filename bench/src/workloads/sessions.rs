//! A session table: ten thousand sessions begin each second and live for some seconds, so that always as many are alive.
//!
//! The pace is fixed, so the figures are its costs: processor time, disk and memory. The run has windows of a
//! minute, or four windows if it is shorter, and the last window is compared with the second. Disk and memory
//! rise and fall with compactions, so their peaks count. The workload deletes the sessions of a store without
//! times to live.

use std::thread;
use std::time::{Duration, Instant};

use crate::data::Sum;
use crate::engines::{Engine, Place, Reader};
use crate::error::{Error, Result};
use crate::measure::{Meter, allocated_bytes, anonymous_bytes};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "sessions";
/// Sessions begin in groups of so many, a hundred groups a second.
const PER_TICK: u64 = 100;
const TICK: Duration = Duration::from_millis(10);

pub(super) fn run<E: Engine>(place: &Place, seconds: u64, outcome: &mut Outcome) -> Result<()> {
    // In the quick form the table is a tenth as large and turns over as often.
    let (lives, ticks) = if place.data.quick { (1, seconds * 10) } else { (10, seconds * 100) };
    let (lives, ticks_alive) = (Duration::from_secs(lives), lives * 100);
    let window_ticks = (ticks / 4).min(6_000);
    let windows = ticks / window_ticks;
    let values = place.data.values();
    let baseline = anonymous_bytes()?;
    let engine = E::open(place)?;
    let begun = Instant::now();
    let (mut costs, mut disks, mut memories) = (Vec::new(), Vec::new(), Vec::new());
    for window in 0..windows {
        let (meter, mut disk, mut memory) = (Meter::start()?, 0, 0);
        for tick in window * window_ticks..(window + 1) * window_ticks {
            for session in tick * PER_TICK..(tick + 1) * PER_TICK {
                let expires = engine.put_for(&key(session), values.get(session, 0), lives)?;
                if !expires && let Some(old) = session.checked_sub(ticks_alive * PER_TICK) {
                    engine.delete_batch(&[&key(old)])?;
                }
            }
            if tick % 50 == 0 {
                disk = disk.max(allocated_bytes(&place.directory)?);
                memory = memory.max(anonymous_bytes()?.saturating_sub(baseline));
            }
            let due = begun + TICK * u32::try_from(tick + 1).expect("a day at most");
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        costs.push(meter.stop()?.cpu.as_secs_f64() * 1e6 / (window_ticks * PER_TICK) as f64);
        disks.push(disk as f64);
        memories.push(memory as f64);
    }
    let newest = windows * window_ticks * PER_TICK - 1;
    let mut reader = engine.reader()?;
    if !reader.get(&key(newest), &mut Sum::default())? || reader.get(&key(0), &mut Sum::default())? {
        return Err(Error::WrongAnswer(
            "the newest session is missing, or the first one is still there".to_owned(),
        ));
    }
    drop(reader);
    for (name, unit, figures) in [
        ("processor time for each session", Unit::Microseconds, costs),
        ("peak of the disk", Unit::Bytes, disks),
        ("peak of anonymous memory", Unit::Bytes, memories),
    ] {
        let last = figures[figures.len() - 1];
        outcome.figure(WORKLOAD, &format!("{name}, last window"), unit, last);
        let growth = last / figures[1].max(1.0);
        outcome.figure(WORKLOAD, &format!("{name}, last window ÷ second"), Unit::ShareLessIsBetter, growth);
    }
    engine.close()
}

/// Sessions have random names.
fn key(session: u64) -> Vec<u8> {
    format!("session:{:016x}", (session + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)).into_bytes()
}
