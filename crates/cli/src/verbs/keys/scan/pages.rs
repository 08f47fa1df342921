//! `scan --paged` and `--resume`: a listing in pages.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pentad_engine::Order;
use pentad_keyspace::{Bytes, Page, PageToken, Scan, page, wait};
use serde_json::json;

use super::Printer;
use crate::args::ScanArgs;
use crate::error::{Failure, Result};
use crate::output::warn;
use crate::place::Place;

/// Rows per page if no limit is given.
const ROWS: usize = 1_000;

/// Lists a page, and prints how to get the next one.
pub(super) fn list(place: &Place, scan: Scan, arguments: &ScanArgs, mut printer: Printer) -> Result<()> {
    let token = arguments.resume.as_deref().map(parse).transpose()?;
    let token = token.map(|token| converted(&token, place, &scan).unwrap_or(token.into()));
    let limit = if arguments.limit.is_none() { ROWS } else { scan.limit };
    let Page { rows, next } = wait(page(place.held()?, Scan { limit, ..scan }, token.as_deref()))?;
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

/// Converts a token of `scan` that an older version printed for a directory or a bucket. Both end with the last key.
fn converted(token: &[u8], place: &Place, scan: &Scan) -> Option<Bytes> {
    let key = if let Some(store) = &place.store {
        // The engine checks its own token.
        let order = if scan.reverse { Order::Backward } else { Order::Forward };
        let engine_token = pentad_engine::PageToken::from_bytes(token).ok()?;
        store.page(scan.range.clone(), order, 0, Some(&engine_token)).ok()?;
        token.get(9..)?
    } else {
        let (checksum, key) = token.strip_prefix(&[u8::from(scan.reverse)])?.split_first_chunk()?;
        (*checksum == crc32fast::hash(key).to_le_bytes()).then_some(key)?
    };
    Some(PageToken::behind(Bytes::copy_from_slice(key), scan))
}
