//! The commands that treat values as numbers: INCR, DECR and their variants.

use bytes::Bytes;
use pentad_keyspace::Expiry;

use super::strings::write_back;
use crate::arguments::integer;
use crate::databases::Database;
use crate::long_double::LongDouble;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::{INTEGER_BYTES_MAX, Reply, decimal};

pub(super) async fn increment_by(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let delta = integer(&arguments[1])?;
    add(keys, &arguments[0], delta).await
}

pub(super) async fn decrement_by(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    match integer(&arguments[1])?.checked_neg() {
        Some(delta) => add(keys, &arguments[0], delta).await,
        None => wrong("decrement would overflow"),
    }
}

pub(super) async fn add(keys: &mut Database, key: &Bytes, delta: i64) -> Outcome {
    let (before, expiry) = match keys.get(key).await? {
        Some(value) => (integer(&value)?, keys.expiry(key).await?),
        None => (0, Expiry::Never),
    };
    let sum = checked_sum(before, delta)?;
    keys.put_copy(key, decimal(sum, &mut [0; INTEGER_BYTES_MAX]), expiry, "incrby");
    Ok(Reply::Integer(sum))
}

pub(crate) fn checked_sum(before: i64, delta: i64) -> Result<i64, Refusal> {
    before.checked_add(delta).map_or_else(|| wrong("increment or decrement would overflow"), Ok)
}

pub(super) async fn add_float(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let before = keys.get(&arguments[0]).await?;
    let before = LongDouble::parse(before.as_deref().unwrap_or(b"0"))?;
    let Some(text) = before.sum_as_text(LongDouble::parse(&arguments[1])?) else {
        return wrong("increment would produce NaN or Infinity");
    };
    write_back(keys, &arguments[0], text.clone().into(), "incrbyfloat").await?;
    Ok(Reply::text(text))
}
