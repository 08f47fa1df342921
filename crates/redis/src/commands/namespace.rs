//! The commands on a whole namespace, such as KEYS, SCAN and FLUSHDB.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{Consistency, KeyRange, Result, Scan};

use crate::arguments::{integer, is};
use crate::databases::{Attempt, Database};
use crate::invocation::Invocation;
use crate::pattern::{matches, matching, prefix};
use crate::peers::Request;
use crate::random;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;
use crate::server::Shared;

/// The most keys that one SCAN examines.
const SCAN_ROWS_MAX: usize = 10_000;
/// The most keys that KEYS lists.
const LISTED_MAX: usize = 1_000_000;
/// The default COUNT of SCAN.
const SCAN_ROWS: usize = 10;
/// RANDOMKEY chooses evenly in a range with fewer keys.
const CHOICE_ROWS: usize = 64;

/// Executes a command that needs a whole namespace.
pub(super) async fn perform(invocation: &Invocation, attempt: &mut Attempt) -> Outcome {
    let Invocation { command, arguments, namespace, .. } = invocation;
    let context = Arc::clone(&attempt.context);
    let is_single = attempt.is_single;
    let keys = attempt.database(namespace).await?;
    match command.name {
        "dbsize" if is_single && keys.exists => {
            // The replica has caught up for the view.
            Ok(Reply::count(
                context.caller.keyspace_of(namespace).status(Consistency::Eventual).await?.entries,
            ))
        }
        "dbsize" => count(keys, &context.caller.readable_prefix(namespace)?.unwrap_or_default()).await,
        "flushdb" | "flushall" => flush(keys, arguments).await,
        "keys" => list(keys, invocation, context.caller.account().call_bytes_max()).await,
        "randomkey" => random_key(keys).await,
        "scan" => scan(keys, invocation, &context.shared).await,
        name => wrong(format!("'{name}' cannot be used here")),
    }
}

/// The keys that KEYS, SCAN or RANDOMKEY examines.
pub(crate) fn listed_range(invocation: &Invocation) -> KeyRange {
    KeyRange::prefix(prefix(pattern_of(invocation)))
}

fn pattern_of(invocation: &Invocation) -> &[u8] {
    match (invocation.command.name, &invocation.arguments[..]) {
        ("keys", [pattern]) => pattern,
        ("scan", [_, options @ ..]) => {
            options.chunks_exact(2).rfind(|option| is(&option[0], "MATCH")).map_or(b"*", |option| &option[1])
        }
        _ => b"*",
    }
}

async fn flush(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    match arguments {
        [] => {}
        [option] if is(option, "ASYNC") || is(option, "SYNC") => {}
        _ => return wrong("syntax error"),
    }
    keys.clear().await?;
    Ok(Reply::OK)
}

async fn count(keys: &mut Database, prefix: &[u8]) -> Outcome {
    let mut rows = keys.scan(Scan::keys(KeyRange::prefix(prefix)));
    let mut count = 0;
    while rows.try_next().await?.is_some() {
        count += 1;
        tokio::task::coop::consume_budget().await;
    }
    Ok(Reply::Integer(count))
}

async fn list(keys: &mut Database, invocation: &Invocation, bytes_max: usize) -> Outcome {
    let mut rows = keys.scan(Scan::keys(listed_range(invocation)));
    let pattern = pattern_of(invocation);
    let mut found = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await? {
        if matches(pattern, &row.key) {
            bytes += row.key.len();
            found.push(Reply::Bulk(row.key));
        }
        if found.len() > LISTED_MAX {
            return wrong(format!("more than {LISTED_MAX} keys match the pattern; use SCAN"));
        }
        if bytes > bytes_max {
            return wrong(format!("the matching keys exceed {bytes_max} bytes; use SCAN"));
        }
        // The rows of a replica are always ready, and other tasks need the thread too.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Reply::Array(found))
}

/// Collects the keys that a scan finds.
async fn collect_keys(keys: &mut Database, scan: Scan) -> Result<Vec<Bytes>> {
    keys.scan(scan).map_ok(|row| row.key).try_collect().await
}

/// Runs RANDOMKEY: splits the keys in two and takes a random part, until few keys are left. No part is empty, so every
/// key can win.
async fn random_key(keys: &mut Database) -> Outcome {
    let mut range = KeyRange::ALL;
    loop {
        let lowest = collect_keys(keys, Scan { limit: CHOICE_ROWS, ..Scan::keys(range.clone()) }).await?;
        if lowest.len() < CHOICE_ROWS {
            let at =
                random::number().checked_rem(lowest.len() as u64).and_then(|at| usize::try_from(at).ok());
            return Ok(Reply::value(at.map(|at| lowest[at].clone())));
        }
        let backwards = Scan { reverse: true, limit: 1, ..Scan::keys(range.clone()) };
        let highest = collect_keys(keys, backwards).await?.remove(0);
        // The split lies after the middle of the listed keys, so the lower part is never a single outlier.
        let split = key_between(&lowest[CHOICE_ROWS / 2], &highest);
        if random::number().is_multiple_of(2) {
            range.end = Bound::Excluded(split);
        } else {
            range.start = Bound::Included(split);
        }
    }
}

/// A key that is greater than `low` and at most `high`: their common prefix, and one byte halfway between the bytes that
/// differ. For `user:a1` and `user:f7` the result is `user:d`.
fn key_between(low: &[u8], high: &[u8]) -> Bytes {
    let common = low.iter().zip(high).take_while(|(low, high)| low == high).count();
    let first_above_low = low.get(common).map_or(0, |byte| byte + 1);
    let middle = first_above_low.midpoint(high[common]);
    Bytes::from([&high[..common], &[middle]].concat())
}

async fn scan(keys: &mut Database, invocation: &Invocation, shared: &Arc<Shared>) -> Outcome {
    let [cursor, options @ ..] = &invocation.arguments[..] else { return wrong("syntax error") };
    let cursor = std::str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let Some(cursor) = cursor else { return wrong("invalid cursor") };
    let mut count = SCAN_ROWS;
    let mut wants_strings = true;
    for option in options.chunks(2) {
        match option {
            [name, _] if is(name, "MATCH") => {}
            [name, value] if is(name, "COUNT") => match usize::try_from(integer(value)?) {
                Ok(number) if number > 0 => count = number.min(SCAN_ROWS_MAX),
                _ => return wrong("syntax error"),
            },
            [name, value] if is(name, "TYPE") => wants_strings = is(value, "string"),
            _ => return wrong("syntax error"),
        }
    }
    let mut range = listed_range(invocation);
    let pattern = pattern_of(invocation);
    if cursor != 0 {
        let last = match shared.cursors.find(cursor) {
            None => shared.ask_others(Request::Cursor(cursor)).await?.found.pop(),
            known => known,
        };
        // With a lost cursor the scan starts over. SCAN may repeat keys, but must not skip any.
        if let Some(last) = last.filter(|last| range.holds(last)) {
            range.pass(last, false);
        }
    }
    let page = collect_keys(keys, Scan { limit: count + 1, ..Scan::keys(range.clone()) }).await?;
    let next = if page.len() > count { shared.cursors.add(&page[count - 1]) } else { 0 };
    let page_bytes = page.iter().map(Bytes::len).sum();
    let found = page.into_iter().take(count).filter(|key| wants_strings && matches(pattern, key));
    let found = matching(pattern.len(), page_bytes, || found.map(Reply::Bulk).collect());
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found)]))
}
