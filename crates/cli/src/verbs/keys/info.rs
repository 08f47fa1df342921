//! `info`: shows the metadata of an entry, without its value.

use pentad_engine::Timestamp;
use pentad_keyspace::{Lookup, key_hash, wait};
use serde_json::{Map, Value};

use super::tables::NamedKey;
use crate::args::{AsOf, Global, InfoArgs};
use crate::error::Result;
use crate::place::session;
use crate::terminal::output::Output;
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::text::time::rfc3339;

pub(crate) fn run(global: &Global, arguments: &InfoArgs) -> Result<()> {
    let table = arguments.table.as_deref();
    let plain_key = global.bytes_in(table, "key", &arguments.key)?;
    let (info, key) = session::read(global, arguments.reading, AsOf::default(), |place| {
        let key = NamedKey::new(place, table, &arguments.key, plain_key)?;
        let info = wait(place.held()?.info(Lookup::Key(&key.stored)))?;
        Ok((info.ok_or_else(|| place.not_found("key", &key.name))?, key))
    })?;
    let checksum = info.checksum;
    let hash = key_hash(&key.stored);
    let expires = info.deadline.map(Timestamp).map(rfc3339);
    let mut output = Output::new();
    if global.json {
        let mut object = Map::new();
        insert_bytes(&mut object, "key", &key.name);
        object.insert("sequence".to_owned(), info.sequence.into());
        object.insert("created_sequence".to_owned(), info.created.into());
        object.insert("versions".to_owned(), info.versions.into());
        object.insert("bytes".to_owned(), info.length.into());
        object.insert("checksum".to_owned(), format!("{checksum:08x}").into());
        object.insert("key_hash".to_owned(), format!("{hash:016x}").into());
        object.insert("expires_ns".to_owned(), info.deadline.into());
        object.insert("expires".to_owned(), expires.into());
        output.json(&Value::from(object))?;
    } else {
        output.line(&format!("written by commit  {}", info.sequence))?;
        let unknown = || "unknown".to_owned();
        let created = info.created.map_or_else(unknown, |created| created.to_string());
        output.line(&format!("created by commit  {created}"))?;
        let versions = info.versions.map_or_else(unknown, |versions| versions.to_string());
        output.line(&format!("versions since     {versions}"))?;
        output.line(&format!("value              {}", human::counted(info.length, "byte", "bytes")))?;
        output.line(&format!("checksum           {checksum:08x}"))?;
        output.line(&format!("key hash           {hash:016x}"))?;
        output.line(&format!("expires            {}", expires.as_deref().unwrap_or("never")))?;
    }
    output.finish()
}
