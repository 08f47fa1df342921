//! A put beside 60,000 open snapshots, and the same put in a store without any.
//!
//! Invariant: each snapshot is of another commit, and all stay open until the last put.

use pentad_bench_results::{Goal, Heading};

use super::methods::WRITES;
use super::pairs::{Fallible, Pairs, pair};

#[rustfmt::skip]
pub(super) fn run(p: &mut Pairs) -> Fallible {
    let load = p.rows.load(500);
    let (pinned, free) = (p.loaded("pinned", &load)?, p.loaded("free", &load)?);
    let (pinned, free, mut snapshots) = (pinned.store(), free.store(), Vec::new());
    for call in p.rows.fresh(60_000, 1).all() {
        free.put(call.key(), call.value())?;
        pinned.put(call.key(), call.value())?;
        snapshots.push(pinned.snapshot()?);
    }
    (p.rival, p.heading) = ("no snapshot", Heading("a put beside 60,000 snapshots", Goal::AtMost(1.2)));
    pair!(p, "put of a new key", p.rows.fresh(WRITES, 1),
        |c| pinned.put(c.key(), c.value()).map(drop), free.put(c.key(), c.value()).map(drop));
    pair!(p, "overwrite", p.rows.stored(WRITES, 1),
        |c| pinned.put(c.key(), &c.value()[1..]).map(drop), free.put(c.key(), &c.value()[1..]).map(drop));
    p.compare(pinned, |key| Ok(free.get(key)?))
}
