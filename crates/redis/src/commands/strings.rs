//! The string commands: GET, SET, APPEND and their variants.
//!
//! The dispatcher calls one function for each command, inside a transaction. `arguments` holds the words
//! after the command's name. Their number has been checked against the command's arity, so indexing is safe.
//!
//! `Database` offers three reads: `read` gets a value for a plain read and counts a hit or a miss, `get` gets
//! a value that the command goes on to change, and `info` gets only the length and the expiry. The last
//! argument of a write, such as `"set"`, names the event for keyspace notifications.
//!
//! An error reply, such as a syntax error, undoes no write of its command. So each function checks its
//! arguments and the length of the value before its first write.

use bytes::{Bytes, BytesMut};
use pentad_keyspace::Expiry;

use crate::arguments::{TimeFormat, expiry_of, expiry_option, integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

/// Runs `GET key`.
pub(super) async fn get(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::value(database.read(&arguments[0]).await?))
}

/// Runs `MGET key...`.
pub(super) async fn get_many(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::Array(database.read_many(arguments).await?.into_iter().map(Reply::value).collect()))
}

/// The command whose options are parsed.
#[derive(Clone, Copy, PartialEq)]
enum OptionsOf {
    Set,
    GetEx,
}

/// The options of SET and GETEX. An option may be repeated, and its last number counts.
#[derive(Debug, Default)]
struct Options<'a> {
    /// The format that an option such as EX names, and the number after that option.
    expiry: Option<(TimeFormat, &'a Bytes)>,
    /// KEEPTTL of SET, which keeps the key's deadline, or PERSIST of GETEX, which removes it. Either option
    /// excludes `expiry`.
    sets_no_deadline: bool,
    /// Whether the key must exist (XX) or must not exist (NX).
    must_exist: Option<bool>,
    /// GET: the reply is the previous value.
    returns_previous: bool,
}

impl<'a> Options<'a> {
    /// Parses the options. An option that contradicts an earlier option, such as XX after NX, matches no
    /// branch and is a syntax error.
    fn parse(options: &'a [Bytes], command: OptionsOf) -> Result<Self, Refusal> {
        let is_set = command == OptionsOf::Set;
        let no_deadline_option = if is_set { "KEEPTTL" } else { "PERSIST" };
        let mut parsed = Self::default();
        let mut options = options.iter();
        while let Some(option) = options.next() {
            if is_set && is(option, "NX") && parsed.must_exist != Some(true) {
                parsed.must_exist = Some(false);
            } else if is_set && is(option, "XX") && parsed.must_exist != Some(false) {
                parsed.must_exist = Some(true);
            } else if is_set && is(option, "GET") {
                parsed.returns_previous = true;
            } else if is(option, no_deadline_option) && parsed.expiry.is_none() {
                parsed.sets_no_deadline = true;
            } else if let Some(format) = expiry_option(option)
                && !parsed.sets_no_deadline
                && parsed.expiry.is_none_or(|(earlier_format, _)| earlier_format == format)
                && let Some(number) = options.next()
            {
                parsed.expiry = Some((format, number));
            } else {
                return wrong("syntax error");
            }
        }
        Ok(parsed)
    }

    /// Whether SET has to look at the key before it writes.
    fn needs_current_entry(&self) -> bool {
        self.must_exist.is_some() || self.sets_no_deadline || self.returns_previous
    }

    /// The expiry that an option such as EX gives. `command` is the name for the error message.
    fn deadline(&self, command: &str) -> Result<Option<Expiry>, Refusal> {
        self.expiry.map(|(format, number)| expiry_of(number, format, command)).transpose()
    }
}

/// Whether SET with these arguments depends on the current entry of its key. The permission check and the
/// batcher ask this before the options are parsed. It is not the opposite of `blind_set`: `SET k v EXAT 5`
/// reads no entry, but needs the time.
pub(crate) fn set_depends(arguments: &[Bytes]) -> bool {
    let reads_key = |option: &Bytes| ["NX", "XX", "GET", "KEEPTTL"].iter().any(|word| is(option, word));
    let options = &arguments[2..];
    options.iter().any(reads_key)
}

/// A *blind* SET needs neither the current value nor the time, so the batcher's fast path can commit it
/// without a transaction. Every other SET runs in `set`.
pub(crate) struct BlindSet<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) value: &'a Bytes,
    pub(crate) expiry: Expiry,
}

/// Parses the arguments of SET. Returns `None` if they are invalid, or need the current value or the time.
pub(crate) fn blind_set(arguments: &[Bytes]) -> Option<BlindSet<'_>> {
    let [key, value, options @ ..] = arguments else { return None };
    if options.is_empty() {
        return Some(BlindSet { key, value, expiry: Expiry::Never });
    }
    let options = Options::parse(options, OptionsOf::Set).ok()?;
    if options.needs_current_entry() {
        return None;
    }
    let expiry = options.deadline("set").ok()?.unwrap_or_default();
    // An absolute deadline needs the time, because a deadline in the past deletes the key.
    if matches!(expiry, Expiry::At(_)) {
        return None;
    }
    Some(BlindSet { key, value, expiry })
}

/// Runs `SET key value [options]`.
pub(super) async fn set(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let [key, value, options @ ..] = arguments else { return wrong("syntax error") };
    let options = Options::parse(options, OptionsOf::Set)?;
    let deadline = options.deadline("set")?;
    check_length(database, value.len())?;
    let mut kept_expiry = Expiry::Never;
    let mut previous = None;
    if options.needs_current_entry() {
        let existing = database.info(key).await?;
        if options.returns_previous {
            previous = database.get(key).await?;
        }
        if options.must_exist.is_some_and(|must_exist| must_exist != existing.is_some()) {
            return Ok(if options.returns_previous { Reply::value(previous) } else { Reply::Null });
        }
        if options.sets_no_deadline
            && let Some(entry) = existing
        {
            kept_expiry = entry.expiry;
        }
    }
    database.put(key, value.clone(), kept_expiry, "set");
    // The deadline is a step of its own, because it has its own event, and deletes the key if it has passed.
    if let Some(deadline) = deadline {
        database.set_expiry(key, deadline).await?;
    }
    Ok(if options.returns_previous { Reply::value(previous) } else { Reply::OK })
}

/// Runs `SETNX key value`.
pub(super) async fn set_if_absent(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let value = &arguments[1];
    check_length(database, value.len())?;
    let is_absent = database.info(key).await?.is_none();
    if is_absent {
        database.put(key, value.clone(), Expiry::Never, "set");
    }
    Ok(Reply::yes(is_absent))
}

/// Runs `SETEX key seconds value` or `PSETEX key milliseconds value`, as `name` says.
pub(super) async fn set_expiring(database: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let key = &arguments[0];
    let time_to_live = &arguments[1];
    let value = &arguments[2];
    let option = if name == "psetex" { "PX" } else { "EX" };
    let format = expiry_option(option.as_bytes()).expect("this is one of the options");
    let deadline = expiry_of(time_to_live, format, name)?;
    check_length(database, value.len())?;
    database.put(key, value.clone(), Expiry::Never, "set");
    database.set_expiry(key, deadline).await?;
    Ok(Reply::OK)
}

/// Runs `MSET key value [key value ...]`.
pub(super) fn set_many(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_pairs(database, arguments, "mset")?;
    for [key, value] in arguments.as_chunks().0 {
        database.put(key, value.clone(), Expiry::Never, "set");
    }
    Ok(Reply::OK)
}

/// Runs `MSETNX key value [key value ...]`, which writes nothing if any of the keys exists.
pub(super) async fn set_many_if_absent(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_pairs(database, arguments, "msetnx")?;
    database.prefetch_info(&Vec::from_iter(arguments.iter().step_by(2).cloned())).await?;
    for [key, _] in arguments.as_chunks().0 {
        if database.info(key).await?.is_some() {
            return Ok(Reply::yes(false));
        }
    }
    for [key, value] in arguments.as_chunks().0 {
        database.put(key, value.clone(), Expiry::Never, "set");
    }
    Ok(Reply::yes(true))
}

/// Refuses the arguments of MSET or MSETNX if a key lacks its value, or a value is too long.
fn check_pairs(database: &Database, arguments: &[Bytes], name: &str) -> Result<(), Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return wrong(format!("wrong number of arguments for '{name}' command"));
    }
    arguments.as_chunks().0.iter().try_for_each(|[_, value]| check_length(database, value.len()))
}

/// Runs `GETSET key value`.
pub(super) async fn get_and_set(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let value = &arguments[1];
    check_length(database, value.len())?;
    let previous = database.get(key).await?;
    database.put(key, value.clone(), Expiry::Never, "set");
    Ok(Reply::value(previous))
}

/// Runs `GETDEL key`.
pub(super) async fn get_and_delete(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let previous = database.get(&arguments[0]).await?;
    if previous.is_some() {
        database.delete(&arguments[0], "del").await?;
    }
    Ok(Reply::value(previous))
}

/// Runs `GETEX key [option]`.
pub(super) async fn get_and_expire(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let options = Options::parse(&arguments[1..], OptionsOf::GetEx)?;
    let Some(value) = database.get(key).await? else { return Ok(Reply::Null) };
    if let Some(deadline) = options.deadline("getex")? {
        database.set_expiry(key, deadline).await?;
    } else if options.sets_no_deadline {
        // The option PERSIST acts like the command of that name.
        super::deadlines::clear(database, arguments).await?;
    }
    Ok(Reply::Bulk(value))
}

/// Runs `APPEND key suffix`.
pub(super) async fn append(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let suffix = &arguments[1];
    let previous = database.get(key).await?.unwrap_or_default();
    check_length(database, previous.len() + suffix.len())?;
    let mut value = BytesMut::with_capacity(previous.len() + suffix.len());
    value.extend_from_slice(&previous);
    value.extend_from_slice(suffix);
    let length = value.len();
    write_back(database, key, value.freeze(), "append").await?;
    Ok(Reply::count(length))
}

/// Runs `STRLEN key`.
pub(super) async fn length(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::count(database.info(&arguments[0]).await?.map_or(0, |entry| entry.length)))
}

/// Runs `GETRANGE key first last`. Both offsets are inclusive, and negative offsets count from the end.
pub(super) async fn get_range(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let first = integer(&arguments[1])?;
    let last = integer(&arguments[2])?;
    let value = database.read(&arguments[0]).await?.unwrap_or_default();
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    // Both offsets are negative and in the wrong order. The clamping below could turn both into 0.
    if first < 0 && first > last {
        return Ok(Reply::Bulk(Bytes::new()));
    }
    let position = |offset: i64| if offset < 0 { length.saturating_add(offset) } else { offset };
    let first_index = position(first).max(0);
    // This index is -1 for an empty value.
    let last_index = position(last).max(0).min(length - 1);
    let part = match (usize::try_from(first_index), usize::try_from(last_index)) {
        (Ok(first_index), Ok(last_index)) if first_index <= last_index => {
            value.slice(first_index..=last_index)
        }
        _ => Bytes::new(),
    };
    Ok(Reply::Bulk(part))
}

/// Runs `SETRANGE key offset part`. Zero bytes fill any gap between the old value and `offset`.
pub(super) async fn set_range(database: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let part = &arguments[2];
    let Ok(offset) = usize::try_from(integer(&arguments[1])?) else { return wrong("offset is out of range") };
    let previous = database.get(key).await?;
    if part.is_empty() {
        return Ok(Reply::count(previous.map_or(0, |previous| previous.len())));
    }
    let end = offset.saturating_add(part.len());
    check_length(database, end)?;
    let mut value = BytesMut::from(&*previous.unwrap_or_default());
    if value.len() < end {
        value.resize(end, 0);
    }
    value[offset..end].copy_from_slice(part);
    let length = value.len();
    write_back(database, key, value.freeze(), "setrange").await?;
    Ok(Reply::count(length))
}

/// Stores a changed value, and keeps the key's expiry.
pub(super) async fn write_back(
    database: &mut Database,
    key: &Bytes,
    value: Bytes,
    event: &'static str,
) -> Result<(), Refusal> {
    let expiry = database.expiry(key).await?;
    database.put(key, value, expiry, event);
    Ok(())
}

/// Refuses a value of `length` bytes if the store cannot hold it.
fn check_length(database: &Database, length: usize) -> Result<(), Refusal> {
    let max = database.capabilities().kv_value_bytes_max;
    if length as u64 > max {
        return wrong(format!("string exceeds maximum allowed size: {length} bytes, and the limit is {max}"));
    }
    Ok(())
}
