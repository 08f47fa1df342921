//! Arguments from Python: keys, values, times to live, ranges of keys.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::{Duration, SystemTime};

use pentad_keyspace::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, too_long};
use pentad_keyspace::{Batch, Bytes, Durability, Expect, Expiry, KeyRange};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use pyo3::types::{PyBytes, PyDateTime, PyDelta, PyMemoryView, PySlice, PyString};

use crate::errors::of_keyspace;

/// A batch borrows values of at least this length from Python until its commit, and copies shorter ones.
const SHARED_BYTES: usize = 4096;

/// A key: `str`, which counts as its UTF-8 bytes, or any buffer. `str` and `bytes` are not copied.
#[derive(Debug)]
pub(crate) enum Key {
    Text(PyBackedStr),
    Bytes(PyBackedBytes),
}

impl AsRef<[u8]> for Key {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

impl FromPyObject<'_, '_> for Key {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(text) = object.cast::<PyString>() {
            return Ok(Self::Text(text.to_owned().try_into()?));
        }
        let wrong = |kind| PyTypeError::new_err(format!("a key must be str or bytes, not {kind}"));
        Ok(Self::Bytes(buffer(object, "the key", KEY_BYTES_MAX)?.ok_or_else(|| wrong(kind_of(object)))?))
    }
}

/// A value: any buffer without Python objects. `bytes` are not copied.
#[derive(Debug)]
pub(crate) struct Value(PyBackedBytes);

impl AsRef<[u8]> for Value {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Value {
    /// The bytes, shared with Python.
    pub(crate) fn shared(self) -> Bytes {
        Bytes::from_owner(self.0)
    }

    /// Adds the value to a batch.
    pub(crate) fn put_into(self, batch: &mut Batch, key: Key, ttl: Option<TimeToLive>) -> &mut Batch {
        let bytes = if self.0.len() < SHARED_BYTES { batch.copy(&self) } else { self.shared() };
        batch.put_content(key, bytes, expiry_of(ttl))
    }
}

/// The condition that a key has this value, or that it is absent.
pub(crate) fn expect_of(value: Option<Value>) -> Expect {
    value.map_or(Expect::Absent, |value| Expect::Value(value.shared()))
}

impl FromPyObject<'_, '_> for Value {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_instance_of::<PyString>() {
            let text = "a value must be bytes or another buffer, not str; store text with .encode()";
            return Err(PyTypeError::new_err(text));
        }
        let wrong =
            |kind| PyTypeError::new_err(format!("a value must be bytes or another buffer, not {kind}"));
        buffer(object, "the value", VALUE_BYTES_MAX)?.map(Self).ok_or_else(|| wrong(kind_of(object)))
    }
}

/// The bytes of a buffer; `None` if the object is not a buffer. Any buffer but `bytes` must be copied, so
/// it is refused if it has more than `limit` bytes. `subject` names it in that error.
fn buffer(object: Borrowed<'_, '_, PyAny>, subject: &str, limit: usize) -> PyResult<Option<PyBackedBytes>> {
    if let Ok(bytes) = object.cast::<PyBytes>() {
        return Ok(Some(bytes.to_owned().into()));
    }
    // A memoryview yields the bytes of a buffer of any type and shape, in order.
    let Ok(view) = PyMemoryView::from(&object) else { return Ok(None) };
    check_length(subject, view.getattr(intern!(object.py(), "nbytes"))?.extract()?, limit)?;
    if has_objects(&view.getattr(intern!(object.py(), "format"))?.extract::<PyBackedStr>()?) {
        return Err(PyValueError::new_err(format!(
            "{subject} is an array of Python objects, whose bytes are only addresses; convert it with \
             .astype(), or encode its items"
        )));
    }
    let bytes = view.call_method0("tobytes")?.cast_into::<PyBytes>()?;
    Ok(Some(bytes.into()))
}

/// Whether the items of a buffer with this format refer to Python objects. The names of fields stand between
/// colons, as in `T{i:Order:O:name:}`.
fn has_objects(format: &str) -> bool {
    format.split(':').step_by(2).any(|types| types.contains('O'))
}

/// Refuses a `subject`, such as "the value", that has more than `limit` bytes.
pub(crate) fn check_length(subject: &str, bytes: usize, limit: usize) -> PyResult<()> {
    if bytes > limit { Err(of_keyspace(too_long(subject, bytes, limit))) } else { Ok(()) }
}

fn kind_of(object: Borrowed<'_, '_, PyAny>) -> String {
    object.get_type().name().map_or_else(|_| "this type".to_owned(), |name| name.to_string())
}

/// A time to live: a number of seconds, a `timedelta`, the deadline as a `datetime`, or "keep".
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeToLive(Expiry);

impl FromPyObject<'_, '_> for TimeToLive {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_instance_of::<PyDelta>() {
            return object.extract().map(Expiry::After).map(Self);
        }
        if object.is_instance_of::<PyDateTime>() {
            return Ok(Self(time_of_datetime(&object, "ttl")?.into()));
        }
        if object.cast::<PyString>().is_ok_and(|text| *text == "keep") {
            return Ok(Self(Expiry::Keep));
        }
        let seconds: f64 = object.extract().map_err(|_| {
            let kind = kind_of(object);
            PyTypeError::new_err(format!(
                "a time to live must be a number of seconds, a timedelta, a datetime or \"keep\", not {kind}"
            ))
        })?;
        seconds_of(seconds).map(Expiry::After).map(Self)
    }
}

/// The expiry for a time to live; without one, the entry never expires.
pub(crate) fn expiry_of(ttl: Option<TimeToLive>) -> Expiry {
    ttl.map_or(Expiry::Never, |ttl| ttl.0)
}

/// Converts the `datetime` of the argument `name`.
pub(crate) fn time_of_datetime(time: &Bound<'_, PyAny>, name: &str) -> PyResult<SystemTime> {
    if time.call_method0("utcoffset")?.is_none() {
        let text = format!("`{name}` needs a time zone; use .astimezone() for a local time");
        return Err(PyValueError::new_err(text));
    }
    time.extract()
}

/// Converts the keyword `durability`.
pub(crate) fn durability_of(name: &str) -> PyResult<Durability> {
    match name {
        "disk" => Ok(Durability::Durable),
        "os" => Ok(Durability::Deferred),
        other => Err(PyValueError::new_err(format!("durability is \"disk\" or \"os\", not {other:?}"))),
    }
}

pub(crate) fn seconds_of(seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds)
        .map_err(|_| PyValueError::new_err(format!("a time must be 0 seconds or more, not {seconds}")))
}

/// The keys from `start` (inclusive) to `stop` (exclusive).
pub(crate) fn range_of(start: Option<Key>, stop: Option<Key>) -> KeyRange {
    KeyRange::new((start.map_or(Unbounded, Included), stop.map_or(Unbounded, Excluded)))
}

pub(crate) fn range_of_slice(slice: &Bound<'_, PySlice>) -> PyResult<KeyRange> {
    if !slice.getattr("step")?.is_none() {
        return Err(PyValueError::new_err(
            "a slice of keys cannot have a step; use reversed() for descending order",
        ));
    }
    Ok(range_of(slice.getattr("start")?.extract()?, slice.getattr("stop")?.extract()?))
}
