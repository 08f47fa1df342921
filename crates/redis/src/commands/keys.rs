//! The commands that work on a key whatever its value is: DEL, EXISTS, TYPE, MEMORY USAGE, RENAME and COPY.
//!
//! Each function works in the transaction of a `Database`. Its `arguments` are the words after the name of
//! the command, and their number has been checked. `Database::info` looks a key up without reading its value.
//! Each write names its event for keyspace notifications, such as `"del"`.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use crate::arguments::{integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

/// Runs DEL or UNLINK, and replies with the number of deleted keys.
pub(super) async fn delete(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    database.prefetch_info(arguments).await?;
    let mut deleted = 0;
    for key in arguments {
        if database.info(key).await?.is_some() {
            database.delete(key, "del").await?;
            deleted += 1;
        }
    }
    Ok(Reply::Integer(deleted))
}

/// Runs EXISTS or TOUCH, and replies with the number of arguments that name an existing key.
pub(super) async fn count(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    database.prefetch_info(arguments).await?;
    let mut existing = 0;
    for key in arguments {
        if database.info(key).await?.is_some() {
            existing += 1;
        }
    }
    Ok(Reply::Integer(existing))
}

/// Runs `TYPE key`. Every value of the store is a string.
pub(super) async fn kind(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let exists = database.info(&arguments[0]).await?.is_some();
    let type_name = if exists { "string" } else { "none" };
    Ok(Reply::Simple(type_name.into()))
}

/// Runs `MEMORY USAGE key [SAMPLES count]`, and replies with the bytes of the key and its value. The first
/// argument is the word USAGE.
pub(super) async fn usage(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    // SAMPLES is checked, but has no effect.
    for option in arguments[2..].chunks(2) {
        match option {
            [name, count] if is(name, "SAMPLES") && integer(count)? >= 0 => {}
            _ => return wrong("syntax error"),
        }
    }
    let key = &arguments[1];
    let Some(entry) = database.info(key).await? else { return Ok(Reply::Null) };
    Ok(Reply::count(key.len() as u64 + entry.length))
}

/// The difference between RENAME, which replaces an existing key, and RENAMENX, which then does nothing.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum IfTargetExists {
    Replace,
    Skip,
}

/// Runs `RENAME from to` or `RENAMENX from to`. The value keeps its deadline. RENAME replies OK; RENAMENX
/// replies 1 if it has renamed the key, and otherwise 0.
pub(super) async fn rename(
    database: &mut Database,
    arguments: &[Bytes],
    if_exists: IfTargetExists,
) -> Outcome {
    let from = &arguments[0];
    let to = &arguments[1];
    let Some(value) = database.get(from).await? else { return wrong("no such key") };
    if if_exists == IfTargetExists::Skip && database.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    if from != to {
        let expiry = database.info(from).await?.map_or(Expiry::Never, |entry| entry.expiry);
        database.delete(from, "rename_from").await?;
        database.put(to, value, expiry, "rename_to");
    }
    Ok(match if_exists {
        IfTargetExists::Replace => Reply::OK,
        IfTargetExists::Skip => Reply::yes(true),
    })
}

/// Runs `COPY from to [REPLACE]`. The copy gets the deadline of `from`. Replies 1 if it has copied the key,
/// and otherwise 0.
pub(super) async fn copy(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let [from, to, options @ ..] = arguments else { return wrong("syntax error") };
    // REPLACE is the only supported option. `DB number` gets an error of its own.
    if let Some(index) = options.iter().position(|option| !is(option, "REPLACE")) {
        let has_argument = index + 1 < options.len();
        if is(&options[index], "DB") && has_argument {
            return wrong("COPY works within one namespace");
        }
        return wrong("syntax error");
    }
    let replaces = !options.is_empty();
    if from == to {
        return wrong("source and destination objects are the same");
    }
    let Some(value) = database.get(from).await? else { return Ok(Reply::yes(false)) };
    if !replaces && database.info(to).await?.is_some() {
        return Ok(Reply::yes(false));
    }
    let expiry = database.info(from).await?.map_or(Expiry::Never, |entry| entry.expiry);
    database.put(to, value, expiry, "copy_to");
    Ok(Reply::yes(true))
}
