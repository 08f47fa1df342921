//! The commands that set, read and clear a key's expiry: EXPIRE, TTL, PERSIST and their variants.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use crate::arguments::{Origin, TimeFormat, Unit, deadline, integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

const MILLISECOND_NS: u64 = 1_000_000;

/// The options of EXPIRE, which make the new deadline depend on the old deadline.
#[derive(Default)]
struct Conditions {
    /// NX: the key must have no deadline.
    if_none: bool,
    /// XX: the key must have a deadline.
    if_any: bool,
    /// GT: the new deadline must be later.
    if_later: bool,
    /// LT: the new deadline must be earlier.
    if_earlier: bool,
}

impl Conditions {
    fn parse(options: &[Bytes]) -> Result<Self, Refusal> {
        let mut found = Self::default();
        for option in options {
            match option {
                option if is(option, "NX") => found.if_none = true,
                option if is(option, "XX") => found.if_any = true,
                option if is(option, "GT") => found.if_later = true,
                option if is(option, "LT") => found.if_earlier = true,
                option => {
                    let text = String::from_utf8_lossy(option);
                    return wrong(format!("Unsupported option {}", text.escape_debug()));
                }
            }
        }
        if found.if_none && (found.if_any || found.if_later || found.if_earlier) {
            return wrong("NX and XX, GT or LT options at the same time are not compatible");
        }
        if found.if_later && found.if_earlier {
            return wrong("GT and LT options at the same time are not compatible");
        }
        Ok(found)
    }
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT, as `name` says.
pub(super) async fn set(keys: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let unit = if name.starts_with('p') { Unit::Milliseconds } else { Unit::Seconds };
    let origin = if name.ends_with("at") { Origin::Epoch } else { Origin::Now };
    let Conditions { if_none, if_any, if_later, if_earlier } = Conditions::parse(&arguments[2..])?;
    let new = deadline(integer(&arguments[1])?, TimeFormat { unit, origin }, name)?;
    let Some(entry) = keys.info(&arguments[0]).await? else { return Ok(Reply::yes(false)) };
    let now_ns = keys.now_ns;
    // A key without a deadline counts as expiring after all others.
    let end = |deadline| end_ns(deadline, now_ns).unwrap_or(u64::MAX);
    let old_end = end(entry.expiry);
    let new_end = new.map_or(0, end);
    let is_refused = (if_none && entry.expiry != Expiry::Never)
        || (if_any && entry.expiry == Expiry::Never)
        || (if_later && new_end <= old_end)
        || (if_earlier && new_end >= old_end);
    if is_refused {
        return Ok(Reply::yes(false));
    }
    keys.set_expiry(&arguments[0], new.unwrap_or(Expiry::At(0))).await?;
    Ok(Reply::yes(true))
}

/// Runs TTL, PTTL, EXPIRETIME or PEXPIRETIME, as `name` says.
pub(super) async fn get(keys: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let Some(entry) = keys.info(&arguments[0]).await? else { return Ok(Reply::Integer(-2)) };
    let now_ns = keys.now_ns;
    let Some(end_ns) = end_ns(entry.expiry, now_ns) else { return Ok(Reply::Integer(-1)) };
    let reported_ns = if name.ends_with("time") { end_ns } else { end_ns.saturating_sub(now_ns) };
    let milliseconds = reported_ns.div_ceil(MILLISECOND_NS);
    // Rounded, as Redis does it.
    let in_unit = if name.starts_with('p') { milliseconds } else { (milliseconds + 500) / 1_000 };
    Ok(Reply::count(in_unit))
}

/// Runs PERSIST.
pub(super) async fn clear(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let entry = keys.info(&arguments[0]).await?;
    let has_deadline = entry.is_some_and(|entry| entry.expiry != Expiry::Never);
    if has_deadline {
        keys.set_expiry(&arguments[0], Expiry::Never).await?;
    }
    Ok(Reply::yes(has_deadline))
}

fn end_ns(deadline: Expiry, now_ns: u64) -> Option<u64> {
    match deadline {
        Expiry::Never => None,
        Expiry::After(time) => {
            Some(now_ns.saturating_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)))
        }
        Expiry::At(at) => Some(at),
    }
}
