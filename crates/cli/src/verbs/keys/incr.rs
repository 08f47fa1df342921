//! `incr`: adds to a number.

use pentad_keyspace::{Batch, Expiry};
use serde_json::json;

use crate::args::{Global, IncrArgs};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;

/// Adds and prints the sum.
pub(crate) fn run(global: &Global, arguments: &IncrArgs) -> Result<()> {
    let key = global.bytes("key", &arguments.key)?;
    let done = session::open(global, Access::Create, |place| {
        let mut batch = Batch::new();
        batch.increment_expiring(&key, arguments.by, arguments.ttl.map_or(Expiry::Never, Expiry::After));
        Ok(place.commit_blocking(batch)?)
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
