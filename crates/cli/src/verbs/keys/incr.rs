//! `incr`: adds to a number.

use pentad_keyspace::{Batch, Consistency, Expect, Expiry, Lookup, wait};
use serde_json::json;

use crate::args::{Global, IncrArgs};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;

/// Adds and prints the sum.
pub(crate) fn run(global: &Global, arguments: &IncrArgs) -> Result<()> {
    let key = global.bytes("key", &arguments.key)?;
    let done = session::open(global, Access::Create, |place| {
        loop {
            let mut batch = Batch::new();
            batch.increment(&key, arguments.by);
            if arguments.keep_ttl
                && let Some(info) = wait(place.info(Lookup::Key(&key), Consistency::Linearizable))?
                && let Some(deadline) = info.deadline
            {
                batch.when(&key, Expect::Present).set_expiry(&key, Expiry::At(deadline));
            }
            let done = place.commit_blocking(batch)?;
            // Otherwise the entry has expired since it was read. The next attempt creates a new one without a
            // deadline.
            if done.applied {
                return Ok(done);
            }
        }
    })?;
    let sum = done.counter.unwrap_or_default();
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "value": sum, "sequence": done.sequence }))?;
    } else {
        output.line(&sum.to_string())?;
    }
    output.finish()
}
