//! The string commands: GET, SET, APPEND and their variants.

use bytes::{Bytes, BytesMut};
use pentad_keyspace::Expiry;

use crate::arguments::{TimeFormat, expiry_of, expiry_option, integer, is};
use crate::databases::Database;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

pub(super) async fn get(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::value(keys.read(&arguments[0]).await?))
}

pub(super) async fn get_many(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::Array(keys.read_many(arguments).await?.into_iter().map(Reply::value).collect()))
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
    /// KEEPTTL of SET, or PERSIST of GETEX.
    sets_no_deadline: bool,
    /// Whether the key must exist (XX) or must not exist (NX).
    must_exist: Option<bool>,
    /// GET: the reply is the previous value.
    gets: bool,
}

impl<'a> Options<'a> {
    fn parse(options: &'a [Bytes], command: OptionsOf) -> Result<Self, Refusal> {
        let is_set = command == OptionsOf::Set;
        let mut found = Self::default();
        let mut options = options.iter();
        while let Some(option) = options.next() {
            if is_set && is(option, "NX") && found.must_exist != Some(true) {
                found.must_exist = Some(false);
            } else if is_set && is(option, "XX") && found.must_exist != Some(false) {
                found.must_exist = Some(true);
            } else if is_set && is(option, "GET") {
                found.gets = true;
            } else if is(option, if is_set { "KEEPTTL" } else { "PERSIST" }) && found.expiry.is_none() {
                found.sets_no_deadline = true;
            } else if let Some(format) = expiry_option(option)
                && !found.sets_no_deadline
                && found.expiry.is_none_or(|(earlier, _)| earlier == format)
                && let Some(number) = options.next()
            {
                found.expiry = Some((format, number));
            } else {
                return wrong("syntax error");
            }
        }
        Ok(found)
    }

    fn needs_current(&self) -> bool {
        self.must_exist.is_some() || self.sets_no_deadline || self.gets
    }

    fn deadline(&self, command: &str) -> Result<Option<Expiry>, Refusal> {
        self.expiry.map(|(format, number)| expiry_of(number, format, command)).transpose()
    }
}

/// Whether SET with these arguments depends on the current value.
pub(crate) fn set_depends(arguments: &[Bytes]) -> bool {
    arguments[2..].iter().any(|option| ["NX", "XX", "GET", "KEEPTTL"].iter().any(|word| is(option, word)))
}

/// A SET that needs neither the current value nor the time.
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
    let options = Options::parse(options, OptionsOf::Set).ok().filter(|options| !options.needs_current())?;
    let expiry = options.deadline("set").ok()?.unwrap_or_default();
    // A past deadline deletes the key.
    (!matches!(expiry, Expiry::At(_))).then_some(BlindSet { key, value, expiry })
}

pub(super) async fn set(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let [key, value, options @ ..] = arguments else { return wrong("syntax error") };
    let options = Options::parse(options, OptionsOf::Set)?;
    let deadline = options.deadline("set")?;
    check_length(keys, value.len())?;
    let mut kept_expiry = Expiry::Never;
    let mut before = None;
    if options.needs_current() {
        let existing = keys.info(key).await?;
        if options.gets {
            before = keys.get(key).await?;
        }
        if options.must_exist.is_some_and(|must_exist| must_exist != existing.is_some()) {
            return Ok(if options.gets { Reply::value(before) } else { Reply::Null });
        }
        if options.sets_no_deadline
            && let Some(entry) = existing
        {
            kept_expiry = entry.expiry;
        }
    }
    keys.put(key, value.clone(), kept_expiry, "set");
    if let Some(deadline) = deadline {
        keys.set_expiry(key, deadline).await?;
    }
    Ok(if options.gets { Reply::value(before) } else { Reply::OK })
}

pub(super) async fn set_if_absent(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_length(keys, arguments[1].len())?;
    let is_absent = keys.info(&arguments[0]).await?.is_none();
    if is_absent {
        keys.put(&arguments[0], arguments[1].clone(), Expiry::Never, "set");
    }
    Ok(Reply::yes(is_absent))
}

pub(super) async fn set_expiring(keys: &mut Database, arguments: &[Bytes], name: &str) -> Outcome {
    let option = if name == "psetex" { "PX" } else { "EX" };
    let expiry = expiry_option(option.as_bytes()).expect("this is one of the options");
    let deadline = expiry_of(&arguments[1], expiry, name)?;
    check_length(keys, arguments[2].len())?;
    keys.put(&arguments[0], arguments[2].clone(), Expiry::Never, "set");
    keys.set_expiry(&arguments[0], deadline).await?;
    Ok(Reply::OK)
}

pub(super) fn set_many(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_pairs(keys, arguments, "mset")?;
    for pair in arguments.chunks_exact(2) {
        keys.put(&pair[0], pair[1].clone(), Expiry::Never, "set");
    }
    Ok(Reply::OK)
}

pub(super) async fn set_many_if_absent(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_pairs(keys, arguments, "msetnx")?;
    keys.prefetch_info(&Vec::from_iter(arguments.iter().step_by(2).cloned())).await?;
    for pair in arguments.chunks_exact(2) {
        if keys.info(&pair[0]).await?.is_some() {
            return Ok(Reply::yes(false));
        }
    }
    for pair in arguments.chunks_exact(2) {
        keys.put(&pair[0], pair[1].clone(), Expiry::Never, "set");
    }
    Ok(Reply::yes(true))
}

fn check_pairs(keys: &Database, arguments: &[Bytes], name: &str) -> Result<(), Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return wrong(format!("wrong number of arguments for '{name}' command"));
    }
    arguments.chunks_exact(2).try_for_each(|pair| check_length(keys, pair[1].len()))
}

pub(super) async fn get_and_set(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    check_length(keys, arguments[1].len())?;
    let before = keys.get(&arguments[0]).await?;
    keys.put(&arguments[0], arguments[1].clone(), Expiry::Never, "set");
    Ok(Reply::value(before))
}

pub(super) async fn get_and_delete(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let before = keys.get(&arguments[0]).await?;
    if before.is_some() {
        keys.delete(&arguments[0], "del").await?;
    }
    Ok(Reply::value(before))
}

pub(super) async fn get_and_expire(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let options = Options::parse(&arguments[1..], OptionsOf::GetEx)?;
    let Some(value) = keys.get(key).await? else { return Ok(Reply::Null) };
    if let Some(deadline) = options.deadline("getex")? {
        keys.set_expiry(key, deadline).await?;
    } else if options.sets_no_deadline {
        super::deadlines::clear(keys, arguments).await?;
    }
    Ok(Reply::Bulk(value))
}

pub(super) async fn append(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let more = &arguments[1];
    let before = keys.get(key).await?.unwrap_or_default();
    check_length(keys, before.len() + more.len())?;
    let mut value = BytesMut::with_capacity(before.len() + more.len());
    value.extend_from_slice(&before);
    value.extend_from_slice(more);
    let length = value.len();
    write_back(keys, key, value.freeze(), "append").await?;
    Ok(Reply::count(length))
}

pub(super) async fn length(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    Ok(Reply::count(keys.info(&arguments[0]).await?.map_or(0, |entry| entry.length)))
}

pub(super) async fn get_range(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let first = integer(&arguments[1])?;
    let last = integer(&arguments[2])?;
    let value = keys.read(&arguments[0]).await?.unwrap_or_default();
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    if first < 0 && first > last {
        return Ok(Reply::Bulk(Bytes::new()));
    }
    // Negative offsets count from the end.
    let position = |offset: i64| if offset < 0 { length.saturating_add(offset) } else { offset };
    let first = position(first).max(0);
    let last = position(last).max(0).min(length - 1);
    let part = match (usize::try_from(first), usize::try_from(last)) {
        (Ok(first), Ok(last)) if first <= last => value.slice(first..=last),
        _ => Bytes::new(),
    };
    Ok(Reply::Bulk(part))
}

pub(super) async fn set_range(keys: &mut Database, arguments: &[Bytes]) -> Outcome {
    let key = &arguments[0];
    let part = &arguments[2];
    let Ok(offset) = usize::try_from(integer(&arguments[1])?) else { return wrong("offset is out of range") };
    let before = keys.get(key).await?;
    if part.is_empty() {
        return Ok(Reply::count(before.map_or(0, |before| before.len())));
    }
    let end = offset.saturating_add(part.len());
    check_length(keys, end)?;
    let mut value = BytesMut::from(&*before.unwrap_or_default());
    if value.len() < end {
        value.resize(end, 0);
    }
    value[offset..end].copy_from_slice(part);
    let length = value.len();
    write_back(keys, key, value.freeze(), "setrange").await?;
    Ok(Reply::count(length))
}

/// Stores a changed value, and keeps the key's expiry.
pub(super) async fn write_back(
    keys: &mut Database,
    key: &Bytes,
    value: Bytes,
    event: &'static str,
) -> Result<(), Refusal> {
    let expiry = keys.expiry(key).await?;
    keys.put(key, value, expiry, event);
    Ok(())
}

fn check_length(keys: &Database, length: usize) -> Result<(), Refusal> {
    let max = keys.capabilities().kv_value_bytes_max;
    if length as u64 > max {
        return wrong(format!("string exceeds maximum allowed size: {length} bytes, and the limit is {max}"));
    }
    Ok(())
}
