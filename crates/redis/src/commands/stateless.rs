//! The commands that need neither keys nor a connection: PING, ECHO and TIME.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::invocation::Invocation;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

pub(crate) fn perform(invocation: &Invocation) -> Outcome {
    match (invocation.command.name, &invocation.arguments[..]) {
        ("ping", []) => Ok(Reply::Simple("PONG".into())),
        ("ping" | "echo", [message]) => Ok(Reply::Bulk(message.clone())),
        ("ping", _) => wrong("wrong number of arguments for 'ping' command"),
        ("time", _) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            Ok(Reply::Array(vec![
                Reply::text(now.as_secs().to_string()),
                Reply::text(now.subsec_micros().to_string()),
            ]))
        }
        (name, _) => wrong(format!("'{name}' cannot be used here")),
    }
}
