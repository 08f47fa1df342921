//! The commands that ignore a key's value: DEL, EXISTS, TYPE, RENAME and COPY.

use bytes::Bytes;
use pentad_keyspace::{Expiry, Transaction};

use crate::arguments::is;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

pub(super) async fn delete(keys: &mut Transaction, arguments: &[Bytes]) -> Outcome {
    let mut deleted = 0;
    for key in arguments {
        if keys.info(key).await?.is_some() {
            keys.delete(key);
            deleted += 1;
        }
    }
    Ok(Reply::Integer(deleted))
}

pub(super) async fn count(keys: &mut Transaction, arguments: &[Bytes]) -> Outcome {
    let mut found = 0;
    for key in arguments {
        found += i64::from(keys.info(key).await?.is_some());
    }
    Ok(Reply::Integer(found))
}

pub(super) async fn kind(keys: &mut Transaction, arguments: &[Bytes]) -> Outcome {
    let is_there = keys.info(&arguments[0]).await?.is_some();
    Ok(Reply::Simple(if is_there { "string" } else { "none" }.into()))
}

pub(super) async fn rename(keys: &mut Transaction, arguments: &[Bytes], if_absent: bool) -> Outcome {
    let (from, to) = (&arguments[0], &arguments[1]);
    let Some(value) = keys.get(from).await? else { return wrong("no such key") };
    if if_absent && keys.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    if from != to {
        let deadline = keys.info(from).await?.map(|entry| entry.expiry);
        keys.put(to, value, deadline.unwrap_or(Expiry::Never));
        keys.delete(from);
    }
    Ok(if if_absent { Reply::yes(true) } else { Reply::OK })
}

pub(super) async fn copy(keys: &mut Transaction, arguments: &[Bytes]) -> Outcome {
    let [from, to, options @ ..] = arguments else { return wrong("syntax error") };
    let replaces = match options {
        [] => false,
        [option] if is(option, "REPLACE") => true,
        [option, ..] if is(option, "DB") => return wrong("COPY works within one namespace"),
        _ => return wrong("syntax error"),
    };
    if from == to {
        return wrong("source and destination objects are the same");
    }
    let Some(value) = keys.get(from).await? else { return Ok(Reply::yes(false)) };
    if !replaces && keys.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    let deadline = keys.info(from).await?.map(|entry| entry.expiry);
    keys.put(to, value, deadline.unwrap_or(Expiry::Never));
    Ok(Reply::yes(true))
}
