//! The bytes of the keys and values of `pentad.Cache`.
//!
//! An object is a tag of one byte and its contents. A *number* is in LEB128, and a *string* is its length as a number,
//! and its bytes.
//!
//! | tag | type | contents |
//! | --- | --- | --- |
//! | `N`, `T`, `F` | `None`, `True`, `False` | |
//! | `i` | an `int` of 64 bits | a number, in zigzag order |
//! | `I` | a longer `int` | a string: Python's `hex` |
//! | `f` | `float` | 8 bytes, little-endian |
//! | `s`, `b` | `str`, `bytes` | a string; text is UTF-8 that may have surrogates |
//! | `[`, `(`, `{` | `list`, `tuple`, `dict` | the items, or keys and values in turn, and then `.` |
//! | `c` | any | the `str` or `bytes` of the caller's codec, as an object |
//! | `x` | one of `pentad/_caching/types.py` | a tuple: the name of the type, and the state of the object |
//!
//! Invariants: decoding builds only these types, and calls only `loads` and `rebuild`. Caches keep these bytes on
//! the disk, so a tag never changes its meaning.

use pentad_keyspace::limits::VALUE_BYTES_MAX;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple};

use crate::arguments::check_length;
use crate::errors::WrongTypeError;

/// Bounds the stack, also for a list that contains itself.
const DEPTH_MAX: usize = 200;
const END: u8 = b'.';

type Object<'py> = Bound<'py, PyAny>;

/// Encodes a key. `dumps` gets only the objects of other types, so a codec changes no other key.
#[pyfunction]
#[pyo3(signature = (key, dumps, reduce=None, /))]
pub(crate) fn _encode_key<'py>(
    key: &Object<'py>,
    dumps: Option<&Object<'py>>,
    reduce: Option<&Object<'py>>,
) -> PyResult<Bound<'py, PyBytes>> {
    let mut encoder = Encoder::new("key", dumps, reduce);
    // As in diskcache, 1.0 is the key 1, but (1.0,) is not the key (1,).
    match key.cast_exact::<PyFloat>().ok().and_then(|float| whole_number(float.value())) {
        Some(integer) => encoder.integer(integer),
        None => encoder.object(key, 0)?,
    }
    Ok(PyBytes::new(key.py(), &encoder.bytes))
}

/// Encodes a value. `dumps` gets the whole value, whatever its type.
#[pyfunction]
#[pyo3(signature = (value, dumps, reduce=None, /))]
pub(crate) fn _encode_value<'py>(
    value: &Object<'py>,
    dumps: Option<&Object<'py>>,
    reduce: Option<&Object<'py>>,
) -> PyResult<Bound<'py, PyBytes>> {
    let mut encoder = Encoder::new("value", dumps, reduce);
    match dumps {
        Some(dumps) => encoder.with_codec(dumps, value, 0)?,
        None => encoder.object(value, 0)?,
    }
    Ok(PyBytes::new(value.py(), &encoder.bytes))
}

/// Decodes the first object in `bytes`, and ignores the rest.
#[pyfunction]
#[pyo3(signature = (bytes, loads, rebuild=None, /))]
pub(crate) fn _decode<'py>(
    py: Python<'py>,
    bytes: &[u8],
    loads: Option<&Object<'py>>,
    rebuild: Option<&Object<'py>>,
) -> PyResult<Object<'py>> {
    Decoder { py, rest: bytes, loads, rebuild }.object(0)
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates beyond the range of the result")]
fn whole_number(float: f64) -> Option<i64> {
    i64::try_from(float as i128).ok().filter(|_| float.fract() == 0.0)
}

struct Encoder<'a, 'py> {
    bytes: Vec<u8>,
    /// "key" or "value", for messages.
    role: &'static str,
    dumps: Option<&'a Object<'py>>,
    /// Returns the contents for the tag `x`, or `None` for an unknown type.
    reduce: Option<&'a Object<'py>>,
}

impl<'a, 'py> Encoder<'a, 'py> {
    fn new(role: &'static str, dumps: Option<&'a Object<'py>>, reduce: Option<&'a Object<'py>>) -> Self {
        Self { bytes: Vec::with_capacity(256), role, dumps, reduce }
    }

    fn number(&mut self, tag: u8, mut number: u64) {
        self.bytes.push(tag);
        while number >= 0x80 {
            self.bytes.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.bytes.push(number.to_le_bytes()[0]);
    }

    fn integer(&mut self, integer: i64) {
        self.number(b'i', ((integer << 1) ^ (integer >> 63)).cast_unsigned());
    }

    fn string(&mut self, tag: u8, string: &[u8]) -> PyResult<()> {
        self.number(tag, string.len() as u64);
        // A cache stores a long key in its value, so the limit on values applies to both.
        check_length("the entry", self.bytes.len() + string.len(), VALUE_BYTES_MAX)?;
        self.bytes.extend_from_slice(string);
        Ok(())
    }

    fn items(&mut self, tag: u8, items: impl Iterator<Item = Object<'py>>, depth: usize) -> PyResult<()> {
        self.bytes.push(tag);
        for item in items {
            self.object(&item, depth + 1)?;
        }
        self.bytes.push(END);
        Ok(())
    }

    /// A subclass counts as another type, because it would come back as its base.
    fn object(&mut self, object: &Object<'py>, depth: usize) -> PyResult<()> {
        if depth > DEPTH_MAX {
            let text = format!("the {} contains itself, or has more than {DEPTH_MAX} levels", self.role);
            return Err(PyValueError::new_err(text));
        }
        if let Ok(text) = object.cast_exact::<PyString>() {
            match text.to_str() {
                Ok(text) => self.string(b's', text.as_bytes())?,
                Err(_) => {
                    self.string(b's', text.call_method1("encode", ("utf-8", "surrogatepass"))?.extract()?)?
                }
            }
        } else if let Ok(bytes) = object.cast_exact::<PyBytes>() {
            self.string(b'b', bytes.as_bytes())?;
        } else if object.is_exact_instance_of::<PyInt>() {
            match object.extract() {
                Ok(integer) => self.integer(integer),
                Err(_) => {
                    let digits = object.call_method1("__format__", ("#x",))?;
                    self.string(b'I', digits.extract::<&str>()?.as_bytes())?;
                }
            }
        } else if let Ok(float) = object.cast_exact::<PyFloat>() {
            self.bytes.push(b'f');
            self.bytes.extend(float.value().to_le_bytes());
        } else if object.is_none() {
            self.bytes.push(b'N');
        } else if let Ok(truth) = object.cast_exact::<PyBool>() {
            self.bytes.push(if truth.is_true() { b'T' } else { b'F' });
        } else if let Ok(tuple) = object.cast_exact::<PyTuple>() {
            self.items(b'(', tuple.iter(), depth)?;
        } else if let Ok(list) = object.cast_exact::<PyList>() {
            self.items(b'[', list.iter(), depth)?;
        } else if let Ok(dict) = object.cast_exact::<PyDict>() {
            // A codec lets other threads run, and the iterator panics if its dictionary changes.
            self.items(b'{', dict.copy()?.iter().flat_map(|(key, value)| [key, value]), depth)?;
        } else if let Some(dumps) = self.dumps {
            self.with_codec(dumps, object, depth)?;
        } else {
            self.reduced(object, depth)?;
        }
        Ok(())
    }

    fn reduced(&mut self, object: &Object<'py>, depth: usize) -> PyResult<()> {
        let contents = self.reduce.map(|reduce| reduce.call1((object,))).transpose()?;
        let Some(contents) = contents.filter(|contents| !contents.is_none()) else {
            let kind = object.get_type();
            let advice = object.py().import("pentad._caching.types")?.call_method1("advice_for", (&kind,))?;
            let name = kind.fully_qualified_name()?;
            let text = format!("a {} of a cache cannot contain the type {name}; {advice}", self.role);
            return Err(PyTypeError::new_err(text));
        };
        self.bytes.push(b'x');
        self.object(&contents, depth + 1)
    }

    fn with_codec(&mut self, dumps: &Object<'py>, object: &Object<'py>, depth: usize) -> PyResult<()> {
        let dumped = dumps.call1((object,))?;
        if !dumped.is_exact_instance_of::<PyBytes>() && !dumped.is_exact_instance_of::<PyString>() {
            let kind = dumped.get_type().name()?;
            return Err(PyTypeError::new_err(format!("a codec must return bytes or str, not {kind}")));
        }
        self.bytes.push(b'c');
        self.object(&dumped, depth + 1)
    }
}

struct Decoder<'a, 'py> {
    py: Python<'py>,
    rest: &'a [u8],
    loads: Option<&'a Object<'py>>,
    /// Makes an object from the contents of the tag `x`.
    rebuild: Option<&'a Object<'py>>,
}

fn malformed() -> PyErr {
    WrongTypeError::new_err("this entry was not written by a pentad.Cache of this version or an earlier one")
}

impl<'a, 'py> Decoder<'a, 'py> {
    fn array<const N: usize>(&mut self) -> PyResult<[u8; N]> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(malformed)?;
        self.rest = rest;
        Ok(*array)
    }

    fn number(&mut self) -> PyResult<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(malformed())
    }

    fn string(&mut self) -> PyResult<&'a [u8]> {
        let length = usize::try_from(self.number()?).map_err(|_| malformed())?;
        self.rest.split_off(..length).ok_or_else(malformed)
    }

    /// The next item of a container, or `None` at its end.
    fn item(&mut self, depth: usize) -> PyResult<Option<Object<'py>>> {
        if let [END, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(None);
        }
        self.object(depth + 1).map(Some)
    }

    fn list(&mut self, depth: usize) -> PyResult<Bound<'py, PyList>> {
        let list = PyList::empty(self.py);
        while let Some(item) = self.item(depth)? {
            list.append(item)?;
        }
        Ok(list)
    }

    fn object(&mut self, depth: usize) -> PyResult<Object<'py>> {
        let py = self.py;
        let [tag] = self.array()?;
        Ok(match tag {
            _ if depth > DEPTH_MAX => return Err(malformed()),
            b'N' => py.None().into_bound(py),
            b'T' | b'F' => PyBool::new(py, tag == b'T').to_owned().into_any(),
            b'i' => {
                let zigzag = self.number()?;
                PyInt::new(py, (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()).into_any()
            }
            b'I' => py.get_type::<PyInt>().call1((self.string()?, 16)).map_err(|_| malformed())?,
            b'f' => PyFloat::new(py, f64::from_le_bytes(self.array()?)).into_any(),
            b'b' => PyBytes::new(py, self.string()?).into_any(),
            b's' => {
                let bytes = self.string()?;
                let with_surrogates =
                    |_| PyBytes::new(py, bytes).call_method1("decode", ("utf-8", "surrogatepass"));
                let text = PyString::from_bytes(py, bytes).map(Bound::into_any);
                text.or_else(with_surrogates).map_err(|_| malformed())?
            }
            b'[' => self.list(depth)?.into_any(),
            b'(' => self.list(depth)?.to_tuple().into_any(),
            b'{' => {
                let dict = PyDict::new(py);
                while let Some(key) = self.item(depth)? {
                    dict.set_item(key, self.object(depth + 1)?).map_err(|_| malformed())?;
                }
                dict.into_any()
            }
            b'c' => {
                let text = "this entry was written with a codec; give the cache that codec, or clear it";
                let loads = self.loads.ok_or_else(|| WrongTypeError::new_err(text))?;
                loads.call1((self.object(depth + 1)?,))?
            }
            b'x' => self.rebuild.ok_or_else(malformed)?.call1((self.object(depth + 1)?,))?,
            _ => return Err(malformed()),
        })
    }
}
