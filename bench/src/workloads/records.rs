//! Real short records: the packages of this machine's distribution as JSON, without compression and with LZ4.
//!
//! Both stores are compacted and opened again. Their gets take turns, so that the ratio survives a noisy machine.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use super::basic::w03_get;
use super::batches;
use crate::data::Random;
use crate::engines::{Engine, Place};
use crate::error::{Error, Result};
use crate::measure::{allocated_bytes, wait_until_idle};
use crate::outcome::{Outcome, Unit};

const WORKLOAD: &str = "records";
const FIELDS: [&str; 7] =
    ["Architecture", "Description", "Installed-Size", "Maintainer", "Package", "Section", "Version"];
const TURNS: u64 = 10;
const GETS_PER_TURN: u64 = 50_000;

/// One record for each package; none on a machine without `apt-cache`.
fn packages() -> Result<Vec<String>> {
    let failed = |reason| Error::System { what: "apt-cache dumpavail", reason };
    let output = match Command::new("apt-cache").arg("dumpavail").output() {
        Ok(output) if output.status.success() => output.stdout,
        Ok(output) => return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(failed(error.to_string())),
    };
    let record = |paragraph: &str| {
        let fields = paragraph.lines().filter_map(|line| line.split_once(": "));
        let fields = BTreeMap::from_iter(fields.filter(|(name, _)| FIELDS.contains(name)));
        serde_json::to_string(&fields).map_err(Error::json("a package"))
    };
    String::from_utf8_lossy(&output).split_terminator("\n\n").map(record).collect()
}

pub(super) fn run<E: Engine>(place: &Place, outcome: &mut Outcome) -> Result<()> {
    let records = packages()?;
    if records.is_empty() {
        outcome.skip(WORKLOAD, "once: disk, no compression", "apt-cache lists no packages");
        return Ok(());
    }
    measure::<E>(place, "once", &records, records.len() as u64, outcome)?;
    measure::<E>(place, "repeated", &records, place.data.entries(), outcome)
}

fn measure<E: Engine>(
    place: &Place,
    name: &str,
    records: &[String],
    count: u64,
    outcome: &mut Outcome,
) -> Result<()> {
    let keys = place.data.keys(0..count);
    let mut stores = Vec::new();
    for mode in ["no compression"].into_iter().chain(E::COMPRESSES.then_some("LZ4")) {
        let directory = place.directory.join(name).join(mode);
        std::fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
        let place = Place { directory, compressed: mode == "LZ4", ..place.clone() };
        let mut engine = E::open(&place)?;
        batches::put_all(&engine, &keys, |at| records[at % records.len()].as_bytes())?;
        engine.sync()?;
        let begun = Instant::now();
        engine.compact()?;
        let milliseconds = begun.elapsed().as_secs_f64() * 1e3;
        outcome.figure(WORKLOAD, &format!("{name}: compaction, {mode}"), Unit::Milliseconds, milliseconds);
        engine.close()?;

        // Some stores remove their old files only now.
        let engine = E::open(&place)?;
        w03_get::get_all(&engine, &keys)?;
        stores.push((mode, place, engine, Duration::ZERO));
    }
    wait_until_idle()?;
    for turn in 0..TURNS {
        let wanted = place.data.keys(Random::new(turn).draws(GETS_PER_TURN, count));
        for (_, _, engine, spent) in &mut stores {
            let begun = Instant::now();
            let sum = w03_get::get_all(engine, &wanted)?.number();
            *spent += begun.elapsed();
            outcome.sum(WORKLOAD, &format!("{name}, turn {turn}"), sum);
        }
    }
    if let [(.., plain), (.., compressed)] = stores[..] {
        let row = format!("{name}: time of a get, LZ4 ÷ no compression");
        outcome.figure(WORKLOAD, &row, Unit::ShareLessIsBetter, compressed.div_duration_f64(plain));
    }
    for (mode, place, engine, spent) in stores {
        engine.close()?;
        let bytes = allocated_bytes(&place.directory)? as f64 / count as f64;
        outcome.figure(WORKLOAD, &format!("{name}: disk, {mode}"), Unit::BytesPerKey, bytes);
        let rate = (TURNS * GETS_PER_TURN) as f64 / spent.as_secs_f64();
        outcome.figure(WORKLOAD, &format!("{name}: random get, {mode}"), Unit::PerSecond, rate);
    }
    Ok(())
}
