//! The commands that set, read and clear a key's expiry: EXPIRE, TTL, PERSIST and their variants.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use crate::arguments::{From, Unit, deadline, integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, wrong};
use crate::reply::Reply;

const MILLISECOND_NS: u64 = 1_000_000;

pub(super) async fn set(keys: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let unit = if name.starts_with('p') { Unit::Milliseconds } else { Unit::Seconds };
    let from = if name.ends_with("at") { From::Epoch } else { From::Now };
    let (mut if_none, mut if_any, mut if_later, mut if_earlier) = (false, false, false, false);
    for option in &arguments[2..] {
        match option {
            option if is(option, "NX") => if_none = true,
            option if is(option, "XX") => if_any = true,
            option if is(option, "GT") => if_later = true,
            option if is(option, "LT") => if_earlier = true,
            option => {
                let text = String::from_utf8_lossy(option);
                return wrong(format!("Unsupported option {}", text.escape_debug()));
            }
        }
    }
    if if_none && (if_any || if_later || if_earlier) {
        return wrong("NX and XX, GT or LT options at the same time are not compatible");
    }
    if if_later && if_earlier {
        return wrong("GT and LT options at the same time are not compatible");
    }
    let new = deadline(integer(&arguments[1])?, unit, from, name)?;
    let Some(entry) = keys.info(&arguments[0]).await? else { return Ok(Reply::yes(false)) };
    let now_ns = keys.now_ns;
    // A key without a deadline counts as expiring after all others.
    let end = |deadline| end_ns(deadline, now_ns).unwrap_or(u64::MAX);
    let (old_end, new_end) = (end(entry.expiry), new.map_or(0, end));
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

pub(super) async fn get(keys: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let Some(entry) = keys.info(&arguments[0]).await? else { return Ok(Reply::Integer(-2)) };
    let now_ns = keys.now_ns;
    let Some(end_ns) = end_ns(entry.expiry, now_ns) else { return Ok(Reply::Integer(-1)) };
    let told_ns = if name.ends_with("time") { end_ns } else { end_ns.saturating_sub(now_ns) };
    let milliseconds = told_ns.div_ceil(MILLISECOND_NS);
    // Rounded, as Redis does it.
    let in_unit = if name.starts_with('p') { milliseconds } else { (milliseconds + 500) / 1_000 };
    Ok(Reply::count(in_unit))
}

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
