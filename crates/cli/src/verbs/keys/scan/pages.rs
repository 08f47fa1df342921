//! `scan --paged` and `--resume`: a listing in pages.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pentad_keyspace::{Page, Scan, View, page, wait};
use serde_json::json;

use super::Printer;
use crate::args::ScanArgs;
use crate::error::{Failure, Result};
use crate::terminal::output::warn;

/// Rows per page if no limit is given.
const ROWS: usize = 1_000;

/// Lists a page, and prints how to get the next one.
pub(super) fn list(view: &dyn View, scan: Scan, arguments: &ScanArgs, mut printer: Printer) -> Result<()> {
    let token = arguments.resume.as_deref().map(parse).transpose()?;
    let limit = if arguments.limit.is_none() { ROWS } else { scan.limit };
    let Page { rows, next } = wait(page(view, Scan { limit, ..scan }, token.as_deref()))?;
    for row in &rows {
        printer.print(&row.key, row.value.as_deref())?;
    }
    let next = next.map(|token| URL_SAFE_NO_PAD.encode(token));
    if printer.json {
        printer.output.json(&json!({ "next": next }))?;
    }
    printer.output.finish()?;
    if !printer.json
        && let Some(token) = next
    {
        warn(&format!("there is more: --resume {token}"));
    }
    Ok(())
}

fn parse(text: &str) -> Result<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok();
    bytes.ok_or_else(|| Failure::Refused(format!("--resume {text} is not a page token")))
}
