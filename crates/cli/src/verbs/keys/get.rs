//! `get`: writes the value of a key to standard output, byte for byte and with bounded memory.

use pentad_keyspace::{Lookup, wait};

use crate::args::{GetArgs, Global};
use crate::error::Result;
use crate::output::{Output, failure};
use crate::payload::copy_out;
use crate::session;
use crate::text::json::write_row;

/// Writes the value to standard output.
pub(crate) fn run(global: &Global, arguments: &GetArgs) -> Result<()> {
    let key = global.bytes("key", &arguments.key)?;
    session::read(global, arguments.reading, arguments.as_of, |place| {
        let absent = || place.not_found("key", &key);
        let mut output = Output::new();
        if global.json {
            let value = wait(place.held()?.get(Lookup::Key(&key)))?.ok_or_else(absent)?;
            output.with(|out| write_row(out, &key, Some(&value), None))?;
            return output.finish();
        }
        let value = place.pieces(Lookup::Key(&key))?.ok_or_else(absent)?;
        copy_out(&key, value, output.stream(), &failure)?;
        output.finish()
    })
}
