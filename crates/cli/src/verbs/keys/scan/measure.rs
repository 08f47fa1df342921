//! `scan --count` and `scan --estimate`: the size of a range, without its rows.

use pentad_keyspace::{Estimate, KeyRange, View, wait};
use serde_json::json;

use crate::error::Result;
use crate::terminal::output::Output;
use crate::text::human;

pub(super) fn count(view: &dyn View, range: KeyRange, json: bool) -> Result<()> {
    let count = wait(view.count(range))?;
    let mut output = Output::new();
    if json {
        output.json(&json!({ "count": count }))?
    } else {
        output.line(&count.to_string())?
    }
    output.finish()
}

pub(super) fn estimate(view: &dyn View, range: KeyRange, json: bool) -> Result<()> {
    let Estimate { keys, bytes } = wait(view.estimate(range))?;
    let mut output = Output::new();
    if json {
        output.json(&json!({ "keys": keys, "bytes": bytes }))?;
    } else {
        let keys = human::counted(keys, "key", "keys");
        output.line(&format!("about {keys}, {} on the disk", human::bytes(bytes)))?;
    }
    output.finish()
}
