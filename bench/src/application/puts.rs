//! The single puts that need other settings than an application's other calls: durable ones, and large ones.
//!
//! Invariant: each row has a new store, so it pays for no earlier write. Its values are checked after the clock stops.

use pentad_bench_results::{Goal, Heading};

use super::keys::KeyKind;
use super::run::Run;
use crate::data::{Keys, Sum, Values};
use crate::engines::{Setup, StoreResult};

/// A row of single puts.
pub(super) struct Puts {
    pub(super) heading: Heading,
    pub(super) setup: Setup,
    calls: u64,
    value_bytes: usize,
}

pub(super) const ROWS: [Puts; 2] = [
    Puts {
        heading: Heading("durable put", Goal::None),
        setup: Setup::Durable,
        calls: 5_000,
        value_bytes: super::calls::VALUE_BYTES,
    },
    Puts {
        heading: Heading("put of 64 KiB", Goal::None),
        setup: Setup::LargeValues,
        calls: 4_000,
        value_bytes: 64 << 10,
    },
];

impl Puts {
    /// Divides the number of calls by `divisor`.
    pub(super) fn run(&self, run: &mut Run<'_>, divisor: u64) -> StoreResult {
        let store = run.store;
        let calls = self.calls.div_ceil(divisor);
        let keys: Keys = (0..calls).map(|number| KeyKind::Parts.key(number, super::calls::ROWS)).collect();
        let values = Values::new(self.value_bytes);
        // A store may create its files or its table in the first commit.
        store.put(b"first", values.cached(0))?;
        run.flush()?;

        run.measure(self.heading, calls, |_| {
            keys.iter().enumerate().try_for_each(|(at, key)| store.put(key, values.cached(at)))
        })?;

        for (at, key) in keys.iter().enumerate() {
            let mut expected = Sum::default();
            expected.add(values.cached(at));
            let mut found = Sum::default();
            store.get(key, &mut found)?;
            if found != expected {
                return Err(format!("the key {} has a wrong value", key.escape_ascii()).into());
            }
        }
        Ok(())
    }
}
