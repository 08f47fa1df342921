//! W8: the time from opening a full store to the first answered get, after a clean close and after an exit
//! without a close. The files are in the page cache.

use super::w03_get;
use crate::data::Sum;
use crate::engines::{Engine, Place, Reader};
use crate::error::Result;
use crate::measure::Meter;
use crate::outcome::{Outcome, Unit};
use crate::workloads::batches;

/// Rows that are overwritten before the process ends without closing the store.
const LAST_ROWS: u64 = 10_000;

/// How the store was left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum After {
    /// In order.
    Close,
    /// By the end of its process.
    Kill,
}

pub(crate) fn run<E: Engine>(place: &Place, after: After, outcome: &mut Outcome) -> Result<()> {
    let keys = place.data.keys([0]);
    let meter = Meter::start()?;
    let engine = E::open(place)?;
    let opened = meter.stop()?;
    let mut sum = Sum::default();
    if !engine.reader()?.get(keys.get(0), &mut sum)? {
        return Err(w03_get::missing(keys.get(0)));
    }
    let row = match after {
        After::Close => "open after closing",
        After::Kill => "open after the process ended without closing (10,000 rows since)",
    };
    outcome.figure("W8", row, Unit::Milliseconds, opened.wall.as_secs_f64() * 1e3);
    outcome.figure(
        "W8",
        &format!("{row}, processor time"),
        Unit::Milliseconds,
        opened.cpu.as_secs_f64() * 1e3,
    );
    Ok(engine.close()?)
}

/// Overwrites the first rows and leaves the store open, so that the end of the process takes it down.
pub(crate) fn overwrite_and_leave<E: Engine>(place: &Place) -> Result<()> {
    let count = place.data.entries().min(LAST_ROWS);
    let (keys, values) = (place.data.keys(0..count), place.data.values());
    let engine = E::open(place)?;
    batches::put_all(&engine, &keys, |at| values.get(at as u64, 1))?;
    std::mem::forget(engine);
    Ok(())
}
