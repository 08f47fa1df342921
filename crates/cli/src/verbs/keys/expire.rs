//! `expire`: changes the expiry of an entry and keeps its value.

use pentad_keyspace::{Batch, Expiry};
use serde_json::json;

use super::tables::NamedKey;
use crate::args::{ExpireArgs, Global};
use crate::error::Result;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;

pub(crate) fn run(global: &Global, arguments: &ExpireArgs) -> Result<()> {
    let table = arguments.table.as_deref();
    let plain_key = global.bytes_in(table, "key", &arguments.key)?;
    let done = session::open(global, Access::Write, |place| {
        let key = NamedKey::new(place, table, &arguments.key, plain_key)?;
        let mut batch = Batch::new();
        batch.set_expiry(&key.stored, arguments.ttl.map_or(Expiry::Never, Expiry::After));
        let done = place.commit_blocking(batch)?;
        if done.renewed > 0 { Ok(done) } else { Err(place.not_found("key", &key.name)) }
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "sequence": done.sequence }))?;
    }
    output.finish()
}
