//! Reads all entries of d-engine, which has prefix scans but no pages.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use d_engine_client::{ClientApi, ClientApiError};

/// Writes all entries of `source` as JSON lines for `pentad import`, and returns their number. Stop the
/// writers first: the export makes many calls.
///
/// # Errors
///
/// The first failed read or write. The output is then incomplete.
pub async fn export(source: &impl ClientApi, mut output: impl Write) -> io::Result<u64> {
    let mut count = 0;
    let mut prefixes = vec![Vec::new()];
    while let Some(prefix) = prefixes.pop() {
        let failed =
            |error| io::Error::other(format!("cannot read at \"{}\": {error}", prefix.escape_ascii()));
        // On RocksDB, d-engine finds nothing for the empty prefix.
        let scan = if prefix.is_empty() { None } else { Some(source.scan_prefix(&prefix).await) };
        let entries = match scan {
            Some(Ok(scan)) => scan.entries,
            Some(Err(error)) if !is_too_large(&error) => return Err(failed(error)),
            Some(Err(_)) | None => {
                prefixes.extend((0..=u8::MAX).rev().map(|byte| [&prefix[..], &[byte]].concat()));
                let value = source.get_linearizable(&prefix).await.map_err(failed)?;
                Vec::from_iter(value.map(|value| (prefix.into(), value)))
            }
        };
        for (key, value) in entries {
            let (key, value) = (STANDARD.encode(key), STANDARD.encode(value));
            writeln!(output, r#"{{"key_base64":"{key}","value_base64":"{value}"}}"#)?;
            count += 1;
        }
    }
    output.flush()?;
    Ok(count)
}

/// Whether the response exceeded the 4 MiB that the client accepts. The client has no error code for this.
fn is_too_large(error: &ClientApiError) -> bool {
    error.message().ends_with("OutOfRange")
}
