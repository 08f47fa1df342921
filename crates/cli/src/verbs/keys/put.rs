//! `put`: one value under one key, durable when the command ends.

use std::path::Path;

use pentad_keyspace::{Batch, Content, Expect, Expiry, escape_key};
use serde_json::json;

use crate::args::{Global, PutArgs};
use crate::error::{Failure, Result};
use crate::input::{self, Input, Origin};
use crate::interrupt;
use crate::output::Output;
use crate::payload::stage;
use crate::place::Place;
use crate::progress::Progress;
use crate::session::{self, Access};

/// Stores the value given, or standard input.
pub(crate) fn run(global: &Global, arguments: &PutArgs) -> Result<()> {
    let key = global.bytes("key", &arguments.key)?;
    let given = match &arguments.value {
        Some(value) if value != "-" => Some(global.value("the value", value, arguments.escaped)?),
        _ => {
            interrupt::watch()?;
            None
        }
    };
    let if_value = arguments.if_value.as_ref();
    let if_value = if_value
        .map(|value| global.value("the value of --if-value", value, arguments.escaped))
        .transpose()?;
    let expect = match (arguments.if_absent, if_value, arguments.if_sequence) {
        (true, ..) => Some(Expect::Absent),
        (_, Some(value), _) => Some(Expect::Value(value.into())),
        (.., Some(sequence)) => Some(Expect::Unmodified(sequence)),
        (false, None, None) => None,
    };
    session::open(global, Access::Create, |place| {
        let value = match given {
            Some(value) => value.into(),
            None => from_standard_input(place)?,
        };
        let mut batch = Batch::new();
        if let Some(expect) = expect {
            batch.when(&key, expect);
        }
        batch.put_content(&key, value, arguments.ttl.map_or(Expiry::Never, Expiry::After));
        let done = place.commit_blocking(batch)?;
        if !done.applied {
            let text = format!("the condition on {} does not hold; nothing was stored", escape_key(&key));
            return Err(Failure::Unmet(text));
        }
        if global.json {
            let mut output = Output::new();
            output.json(&json!({ "sequence": done.sequence }))?;
            output.finish()?;
        }
        Ok(())
    })
}

fn from_standard_input(place: &Place) -> Result<Content> {
    let name = Path::new("standard input");
    let mut input = Input::start(Origin::Standard, Progress::hidden())?;
    let staged = stage(&**place, &mut input, &Progress::hidden());
    staged.and_then(|read| read.map_err(|error| input::failure(name, error))).map_err(|failure| match failure
    {
        Failure::Interrupted => failure.after("nothing was stored".to_owned()),
        failure => failure,
    })
}
