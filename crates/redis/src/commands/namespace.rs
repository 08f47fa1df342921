//! The commands on a whole namespace, such as KEYS, SCAN and FLUSHDB.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{At, Batch, Consistency, KeyRange, Keyspace, Scan, page};

use super::table::Command;
use crate::arguments::{integer, is};
use crate::cursors::{Cursors, Position};
use crate::pattern::{matches, prefix};
use crate::random;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

/// The most keys that one SCAN examines.
const SCAN_ROWS_MAX: usize = 10_000;
/// The most keys that KEYS lists.
const LISTED_MAX: usize = 1_000_000;
/// The default COUNT of SCAN.
const SCAN_ROWS: usize = 10;

/// Executes a command that needs a whole namespace.
pub(crate) async fn answer(
    command: &Command,
    arguments: &[Bytes],
    keys: &dyn Keyspace,
    cursors: &Cursors,
) -> Outcome {
    match command.name {
        "dbsize" => Ok(Reply::count(keys.status(Consistency::Linearizable).await?.entries)),
        "flushdb" | "flushall" => flush(keys, arguments).await,
        "keys" => list(keys, &arguments[0]).await,
        "randomkey" => any(keys).await,
        "scan" => scan(keys, arguments, cursors).await,
        name => wrong(format!("'{name}' cannot be used here")),
    }
}

async fn flush(keys: &dyn Keyspace, arguments: &[Bytes]) -> Outcome {
    match arguments {
        [] => {}
        [option] if is(option, "ASYNC") || is(option, "SYNC") => {}
        _ => return wrong("syntax error"),
    }
    let mut batch = Batch::new();
    batch.delete_range(KeyRange::ALL);
    keys.commit(batch).await?;
    Ok(Reply::OK)
}

async fn list(keys: &dyn Keyspace, pattern: &[u8]) -> Outcome {
    let mut rows = keys.view(At::NOW).await?.scan(Scan::keys(KeyRange::prefix(prefix(pattern))));
    let mut found = Vec::new();
    while let Some(row) = rows.try_next().await? {
        if matches(pattern, &row.key) {
            found.push(Reply::Bulk(row.key));
        }
        if found.len() > LISTED_MAX {
            return wrong(format!("more than {LISTED_MAX} keys match the pattern; use SCAN"));
        }
        // The rows of a replica are always ready, and other tasks need the thread too.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Reply::Array(found))
}

async fn any(keys: &dyn Keyspace) -> Outcome {
    let view = keys.view(At::NOW).await?;
    let first = |range, reverse| {
        let mut rows = view.scan(Scan { reverse, limit: 1, ..Scan::keys(range) }).map_ok(|row| row.key);
        async move { rows.try_next().await }
    };
    let (low, high) = (first(KeyRange::ALL, false).await?, first(KeyRange::ALL, true).await?);
    let (Some(low), Some(high)) = (low, high) else { return Ok(Reply::Null) };
    // A random key between the first and the last key, after their common prefix.
    let alike = low.iter().zip(&high).take_while(|(low, high)| low == high).count();
    let number = |key: &Bytes| {
        let mut bytes = [0; 8];
        let rest = &key[alike..];
        let length = rest.len().min(8);
        bytes[..length].copy_from_slice(&rest[..length]);
        u64::from_be_bytes(bytes)
    };
    let (from, to) = (number(&low), number(&high));
    let place = from + random::number() % (to - from).saturating_add(1).max(1);
    let mut start = low[..alike].to_vec();
    start.extend_from_slice(&place.to_be_bytes());
    Ok(Reply::Bulk(first(KeyRange::new(start..), false).await?.unwrap_or(high)))
}

async fn scan(keys: &dyn Keyspace, arguments: &[Bytes], cursors: &Cursors) -> Outcome {
    let [cursor, options @ ..] = arguments else { return wrong("syntax error") };
    let cursor = std::str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let Some(cursor) = cursor else { return wrong("invalid cursor") };
    let (mut pattern, mut count, mut is_string) = (Bytes::from_static(b"*"), SCAN_ROWS, true);
    for option in options.chunks(2) {
        match option {
            [name, value] if is(name, "MATCH") => pattern = value.clone(),
            [name, value] if is(name, "COUNT") => match usize::try_from(integer(value)?) {
                Ok(number) if number > 0 => count = number.min(SCAN_ROWS_MAX),
                _ => return wrong("syntax error"),
            },
            [name, value] if is(name, "TYPE") => is_string = is(value, "string"),
            _ => return wrong("syntax error"),
        }
    }
    let place = match cursor {
        0 => None,
        cursor => match cursors.find(cursor) {
            Some(place) => Some(place),
            None => {
                return wrong(
                    "invalid cursor: it belongs to another node or has expired; start again with 0",
                );
            }
        },
    };
    // A scan keeps the bounds that it began with, because its position is only valid within them.
    let (prefix, token) = match place {
        Some(Position { prefix, token }) => (prefix, Some(token)),
        None => (prefix(&pattern), None),
    };
    let scan = Scan { limit: count, ..Scan::keys(KeyRange::prefix(&prefix)) };
    let page = page(&*keys.view(At::NOW).await?, scan, token.as_deref()).await?;
    let next = page.next.map_or(0, |token| cursors.add(Position { prefix, token }));
    let matching = page.rows.into_iter().filter(|row| is_string && matches(&pattern, &row.key));
    let found = matching.map(|row| Reply::Bulk(row.key)).collect();
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found)]))
}
