//! The commands that set, read and clear a key's expiry: EXPIRE, TTL, PERSIST and their variants.
//!
//! One function serves all variants of a command, and reads the variant from the lowercase name:
//!
//! | name | meaning |
//! | --- | --- |
//! | begins with `p` | The time is in milliseconds, not in seconds. |
//! | ends with `at` or `time` | The time counts from 1970, not from now. |
//!
//! Each function works in the transaction of a `Database`. Its `arguments` are the words after the name of
//! the command, and their number has been checked.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use crate::arguments::{Origin, TimeFormat, Unit, deadline, integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

const MILLISECOND_NS: u64 = 1_000_000;
/// The reply of TTL and its variants for a key that does not exist.
const NO_KEY: i64 = -2;
/// The reply of TTL and its variants for a key without a deadline.
const NO_DEADLINE: i64 = -1;
/// A deadline that has always passed. Setting it deletes the key.
const EXPIRED: Expiry = Expiry::At(0);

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
        let mut conditions = Self::default();
        for option in options {
            match option {
                option if is(option, "NX") => conditions.if_none = true,
                option if is(option, "XX") => conditions.if_any = true,
                option if is(option, "GT") => conditions.if_later = true,
                option if is(option, "LT") => conditions.if_earlier = true,
                option => {
                    let text = String::from_utf8_lossy(option);
                    return wrong(format!("Unsupported option {}", text.escape_debug()));
                }
            }
        }
        if conditions.if_none && (conditions.if_any || conditions.if_later || conditions.if_earlier) {
            return wrong("NX and XX, GT or LT options at the same time are not compatible");
        }
        if conditions.if_later && conditions.if_earlier {
            return wrong("GT and LT options at the same time are not compatible");
        }
        Ok(conditions)
    }

    /// Whether a key with the deadline `old_ns` may get the deadline `new_ns`. `old_ns` is `None` if the key
    /// has no deadline.
    fn permit(&self, old_ns: Option<u64>, new_ns: u64) -> bool {
        if (self.if_none && old_ns.is_some()) || (self.if_any && old_ns.is_none()) {
            return false;
        }
        // For GT and LT, a key without a deadline counts as expiring after all others.
        let old_ns = old_ns.unwrap_or(u64::MAX);
        let fails_later = self.if_later && new_ns <= old_ns;
        let fails_earlier = self.if_earlier && new_ns >= old_ns;
        !fails_later && !fails_earlier
    }
}

/// Runs `EXPIRE key time [NX | XX | GT | LT]`, or PEXPIRE, EXPIREAT or PEXPIREAT, as `name` says. Replies 1
/// if it has set the deadline, and otherwise 0.
pub(super) async fn set(database: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let unit = if name.starts_with('p') { Unit::Milliseconds } else { Unit::Seconds };
    let origin = if name.ends_with("at") { Origin::Epoch } else { Origin::Now };
    let conditions = Conditions::parse(&arguments[2..])?;
    let time = integer(&arguments[1])?;
    let new_expiry = deadline(time, TimeFormat { unit, origin }, name)?.unwrap_or(EXPIRED);

    let key = &arguments[0];
    let Some(entry) = database.info(key).await? else { return Ok(Reply::yes(false)) };
    let old_ns = deadline_ns(entry.expiry, database.now_ns);
    let new_ns = deadline_ns(new_expiry, database.now_ns).unwrap_or(u64::MAX);
    if !conditions.permit(old_ns, new_ns) {
        return Ok(Reply::yes(false));
    }
    database.set_expiry(key, new_expiry).await?;
    Ok(Reply::yes(true))
}

/// Runs TTL, PTTL, EXPIRETIME or PEXPIRETIME, as `name` says.
pub(super) async fn get(database: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let Some(entry) = database.info(&arguments[0]).await? else { return Ok(Reply::Integer(NO_KEY)) };
    let now_ns = database.now_ns;
    let Some(end_ns) = deadline_ns(entry.expiry, now_ns) else { return Ok(Reply::Integer(NO_DEADLINE)) };
    let reported_ns = if name.ends_with("time") { end_ns } else { end_ns.saturating_sub(now_ns) };
    let milliseconds = reported_ns.div_ceil(MILLISECOND_NS);
    // Seconds are rounded to the nearest, as Redis does it.
    let in_unit = if name.starts_with('p') { milliseconds } else { (milliseconds + 500) / 1_000 };
    Ok(Reply::count(in_unit))
}

/// Runs `PERSIST key`. Replies 1 if the key had a deadline, and otherwise 0.
pub(super) async fn clear(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let entry = database.info(&arguments[0]).await?;
    let has_deadline = entry.is_some_and(|entry| entry.expiry != Expiry::Never);
    if has_deadline {
        database.set_expiry(&arguments[0], Expiry::Never).await?;
    }
    Ok(Reply::yes(has_deadline))
}

/// The deadline of `expiry` in nanoseconds since 1970; `None` if there is none.
fn deadline_ns(expiry: Expiry, now_ns: u64) -> Option<u64> {
    match expiry {
        // An entry of a transaction never has `Keep`.
        Expiry::Never | Expiry::Keep => None,
        Expiry::After(time) => {
            let time_ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            Some(now_ns.saturating_add(time_ns))
        }
        Expiry::At(at_ns) => Some(at_ns),
    }
}
