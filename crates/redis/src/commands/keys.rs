//! The commands that ignore a key's value: DEL, EXISTS, TYPE, MEMORY USAGE, RENAME and COPY.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use crate::arguments::{integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

pub(super) async fn delete(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    keys.prefetch_info(arguments).await?;
    let mut deleted = 0;
    for key in arguments {
        if keys.info(key).await?.is_some() {
            keys.delete(key, "del").await?;
            deleted += 1;
        }
    }
    Ok(Reply::Integer(deleted))
}

pub(super) async fn count(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    keys.prefetch_info(arguments).await?;
    let mut found = 0;
    for key in arguments {
        found += i64::from(keys.info(key).await?.is_some());
    }
    Ok(Reply::Integer(found))
}

pub(super) async fn kind(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let is_there = keys.info(&arguments[0]).await?.is_some();
    Ok(Reply::Simple(if is_there { "string" } else { "none" }.into()))
}

/// MEMORY USAGE: the bytes of the key and its value.
pub(super) async fn usage(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    for option in arguments[2..].chunks(2) {
        match option {
            [name, count] if is(name, "SAMPLES") && integer(count)? >= 0 => {}
            _ => return wrong("syntax error"),
        }
    }
    let key = &arguments[1];
    Ok(keys.info(key).await?.map_or(Reply::Null, |entry| Reply::count(key.len() as u64 + entry.length)))
}

/// The difference between RENAME, which replaces an existing key, and RENAMENX, which then does nothing.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum IfTargetExists {
    Replace,
    Skip,
}

pub(super) async fn rename(keys: &mut Database, arguments: &[Bytes], if_exists: IfTargetExists) -> Outcome {
    let from = &arguments[0];
    let to = &arguments[1];
    let Some(value) = keys.get(from).await? else { return wrong("no such key") };
    if if_exists == IfTargetExists::Skip && keys.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    if from != to {
        let deadline = keys.info(from).await?.map(|entry| entry.expiry);
        keys.delete(from, "rename_from").await?;
        keys.put(to, value, deadline.unwrap_or(Expiry::Never), "rename_to");
    }
    Ok(match if_exists {
        IfTargetExists::Replace => Reply::OK,
        IfTargetExists::Skip => Reply::yes(true),
    })
}

pub(super) async fn copy(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let [from, to, options @ ..] = arguments else { return wrong("syntax error") };
    let first_unsupported = options.iter().position(|option| !is(option, "REPLACE"));
    match first_unsupported.map(|at| &options[at..]) {
        Some([option, _, ..]) if is(option, "DB") => return wrong("COPY works within one namespace"),
        Some(_) => return wrong("syntax error"),
        None => {}
    }
    let replaces = !options.is_empty();
    if from == to {
        return wrong("source and destination objects are the same");
    }
    let Some(value) = keys.get(from).await? else { return Ok(Reply::yes(false)) };
    if !replaces && keys.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    let deadline = keys.info(from).await?.map(|entry| entry.expiry);
    keys.put(to, value, deadline.unwrap_or(Expiry::Never), "copy_to");
    Ok(Reply::yes(true))
}
