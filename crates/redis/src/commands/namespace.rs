//! The commands on a whole database: DBSIZE, FLUSHDB, FLUSHALL, KEYS, RANDOMKEY and SCAN.
//!
//! The dispatcher calls `perform` inside an `Attempt`. Each command works on the namespace of the selected
//! database, and FLUSHALL also on all numbered databases. None of them reaches the rows of typed tables.
//!
//! Keys are stored in order, so KEYS and SCAN examine only the keys that begin with the literal prefix of
//! their pattern. A SCAN cursor is a random number, under which a node remembers the last key of a page.

use std::collections::BTreeSet;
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
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;
use crate::server::Shared;

/// The most keys that one SCAN examines.
const SCAN_ROWS_MAX: usize = 10_000;
const LISTED_KEYS_MAX: usize = 1_000_000;
const SCAN_ROWS_DEFAULT: usize = 10;
/// RANDOMKEY narrows its range until the range has fewer keys than this, and then chooses evenly among them.
const CHOICE_ROWS: usize = 64;

/// Executes a command that needs a whole namespace.
pub(super) async fn perform(invocation: &Invocation, attempt: &mut Attempt) -> Outcome {
    let Invocation { command, arguments, namespace, .. } = invocation;
    let context = Arc::clone(&attempt.context);
    let is_only_command = attempt.is_single;
    let database = attempt.database(namespace).await?;
    match command.name {
        "dbsize" => {
            let readable_prefix = context.caller.readable_prefix(namespace)?.unwrap_or_default();
            // If no other command has to agree with the answer, the store's own count replaces a scan.
            if is_only_command && database.exists && !database.has_tables(&readable_prefix).await? {
                // `Eventual` suffices, because the replica has caught up for the view of the attempt.
                let status = context.caller.keyspace_of(namespace).status(Consistency::Eventual).await?;
                return Ok(Reply::count(status.entries));
            }
            count_keys(database, &readable_prefix).await
        }
        "flushdb" => flush(attempt, [Arc::clone(namespace)].into(), arguments).await,
        "flushall" => {
            let mut namespaces = attempt.numbered_databases().await?;
            namespaces.insert(Arc::clone(namespace));
            flush(attempt, namespaces, arguments).await
        }
        "keys" => list_keys(database, invocation, context.caller.account().call_bytes_max()).await,
        "randomkey" => random_key(database).await,
        "scan" => scan_page(database, invocation, &context.shared).await,
        name => wrong(format!("'{name}' cannot be used here")),
    }
}

/// The keys that KEYS, SCAN or RANDOMKEY examines.
pub(crate) fn listed_range(invocation: &Invocation) -> KeyRange {
    KeyRange::prefix(prefix(pattern_of(invocation)))
}

/// The pattern of KEYS, or of the last MATCH option of SCAN. Any other command matches all keys.
fn pattern_of(invocation: &Invocation) -> &[u8] {
    match (invocation.command.name, &invocation.arguments[..]) {
        ("keys", [pattern]) => pattern,
        ("scan", [_, options @ ..]) => {
            let last_match = options.as_chunks().0.iter().rfind(|[name, _]| is(name, "MATCH"));
            last_match.map_or(b"*", |[_, pattern]| pattern)
        }
        _ => b"*",
    }
}

/// Runs FLUSHDB or FLUSHALL. The options ASYNC and SYNC make no difference.
async fn flush(attempt: &mut Attempt, namespaces: BTreeSet<Arc<str>>, arguments: &[Bytes]) -> Outcome {
    match arguments {
        [] => {}
        [option] if is(option, "ASYNC") || is(option, "SYNC") => {}
        _ => return wrong("syntax error"),
    }
    for namespace in &namespaces {
        attempt.database(namespace).await?.clear().await?;
    }
    Ok(Reply::OK)
}

/// Runs DBSIZE by scanning the keys that begin with `prefix`.
async fn count_keys(database: &mut Database, prefix: &[u8]) -> Outcome {
    let mut rows = database.scan(Scan::keys(KeyRange::prefix(prefix)));
    let mut count = 0;
    while rows.try_next().await?.is_some() {
        count += 1;
        // The rows of a replica are always ready, so the loop has to yield to other tasks by itself.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Reply::Integer(count))
}

/// Runs KEYS. Fails if too many keys match, or if together they have more than `bytes_max` bytes.
async fn list_keys(database: &mut Database, invocation: &Invocation, bytes_max: usize) -> Outcome {
    let mut rows = database.scan(Scan::keys(listed_range(invocation)));
    let pattern = pattern_of(invocation);
    let mut found = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await? {
        if matches(pattern, &row.key) {
            bytes += row.key.len();
            found.push(Reply::Bulk(row.key));
        }
        if found.len() > LISTED_KEYS_MAX {
            return wrong(format!("more than {LISTED_KEYS_MAX} keys match the pattern; use SCAN"));
        }
        if bytes > bytes_max {
            return wrong(format!("the matching keys exceed {bytes_max} bytes; use SCAN"));
        }
        // The rows of a replica are always ready, so the loop has to yield to other tasks by itself.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Reply::Array(found))
}

async fn collect_keys(database: &mut Database, scan: Scan) -> Result<Vec<Bytes>> {
    database.scan(scan).map_ok(|row| row.key).try_collect().await
}

/// Runs RANDOMKEY without reading all keys. It splits the range in two and keeps a random part, until few
/// keys are left. Neither part is ever empty, so every key has a chance.
async fn random_key(database: &mut Database) -> Outcome {
    let mut range = KeyRange::ALL;
    loop {
        let lowest = collect_keys(database, Scan { limit: CHOICE_ROWS, ..Scan::keys(range.clone()) }).await?;
        if lowest.len() < CHOICE_ROWS {
            // `lowest` is the whole range. An empty database gives no index, and the reply is null.
            let index = random::number().checked_rem(lowest.len() as u64);
            let index = index.and_then(|index| usize::try_from(index).ok());
            return Ok(Reply::value(index.map(|index| lowest[index].clone())));
        }
        let backwards = Scan { reverse: true, limit: 1, ..Scan::keys(range.clone()) };
        let highest = collect_keys(database, backwards).await?.remove(0);
        // The split lies after the middle key of `lowest`, so the lower part is never a single outlier.
        let split = key_between(&lowest[CHOICE_ROWS / 2], &highest);
        if random::number().is_multiple_of(2) {
            range.end = Bound::Excluded(split);
        } else {
            range.start = Bound::Included(split);
        }
    }
}

/// A key that is greater than `low` and at most `high`: their common prefix, and one byte halfway between the
/// bytes that differ. For `user:a1` and `user:f7` the result is `user:d`.
fn key_between(low: &[u8], high: &[u8]) -> Bytes {
    let common = low.iter().zip(high).take_while(|(low, high)| low == high).count();
    let first_above_low = low.get(common).map_or(0, |byte| byte + 1);
    let middle = first_above_low.midpoint(high[common]);
    Bytes::from([&high[..common], &[middle]].concat())
}

/// Runs `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`. The reply is the next cursor, or 0 at the
/// end, and the matching keys of the page.
async fn scan_page(database: &mut Database, invocation: &Invocation, shared: &Arc<Shared>) -> Outcome {
    let [cursor, options @ ..] = &invocation.arguments[..] else { return wrong("syntax error") };
    let cursor = std::str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let Some(cursor) = cursor else { return wrong("invalid cursor") };
    let ScanOptions { count, wants_strings } = ScanOptions::parse(options)?;
    let mut range = listed_range(invocation);
    let pattern = pattern_of(invocation);

    if cursor != 0 {
        let last_key = match shared.cursors.find(cursor) {
            Some(key) => Some(key),
            // Another node may have made the cursor.
            None => shared.ask_others(Request::Cursor(cursor)).await?.found.pop(),
        };
        // With a lost cursor the scan starts over. SCAN may repeat keys, but must not skip any.
        if let Some(last_key) = last_key
            && range.holds(&last_key)
        {
            range.start = Bound::Excluded(last_key);
        }
    }

    // One extra key shows whether another page follows.
    let page = collect_keys(database, Scan { limit: count + 1, ..Scan::keys(range.clone()) }).await?;
    let next_cursor = if page.len() > count { shared.cursors.add(&page[count - 1]) } else { 0 };

    // The filter is lazy. It runs inside `matching`, which keeps long work off the runtime's workers.
    let page_bytes = page.iter().map(Bytes::len).sum();
    let wanted_keys = page.into_iter().take(count).filter(|key| wants_strings && matches(pattern, key));
    let found = matching(pattern.len(), page_bytes, || wanted_keys.map(Reply::Bulk).collect());
    Ok(Reply::Array(vec![Reply::text(next_cursor.to_string()), Reply::Array(found)]))
}

/// The options of SCAN, except MATCH, which `pattern_of` reads.
struct ScanOptions {
    /// How many keys the call examines.
    count: usize,
    /// False if TYPE names another type than `string`. Every value is a string, so no key matches then.
    wants_strings: bool,
}

impl ScanOptions {
    fn parse(options: &[Bytes]) -> std::result::Result<Self, Refusal> {
        let mut count = SCAN_ROWS_DEFAULT;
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
        Ok(Self { count, wants_strings })
    }
}
