//! Pages: a listing that continues from a token, in another call, process or node.
//!
//! `page` returns some rows and a token. The token holds the last key of the page, and the next call
//! continues behind that key. A *listing* is the direction and the range of the scan. The token does not
//! contain the listing, but its checksum covers the listing's encoding.
//!
//! Invariant: a token is accepted only for the listing that it was made for, and its key must lie in the
//! range of that listing. So a token is no secret and grants nothing.
//!
//! Tokens pass between nodes of different versions, so their layout is fixed. As in protobuf, each field has
//! a tag byte, empty fields are left out, and numbers other than the checksum are varints.
//!
//! | tag | field |
//! | --- | --- |
//! | `0x0a` | the length of the last key, and that key |
//! | `0x10`, `0x18` | the sequence and the time of the view, if the pages share a view |
//! | `0x21` | the checksum: a hash of the length of the other fields, these fields, and the listing |

use std::ops::Bound;

use bytes::{Buf as _, Bytes};
use futures_util::TryStreamExt as _;

use crate::error::{Error, ErrorKind, Result};
use crate::key_hash;
use crate::range::KeyRange;
use crate::view::{Row, Scan, View};

// The tags in a token.
const KEY: u8 = 0x0a;
const SEQUENCE: u8 = 0x10;
const TIME: u8 = 0x18;
const CHECKSUM: u8 = 0x21;

// The tags in the encoding of a listing.
const RANGE_START: u8 = 0x0a;
const RANGE_END: u8 = 0x12;
const END_IS_INCLUDED: u8 = 0x18;
const START_IS_EXCLUDED: u8 = 0x20;

/// A varint has 7 bits of its number in each byte, lowest bits first. This bit says that another byte
/// follows.
const VARINT_CONTINUES: u8 = 0x80;

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows.
    pub rows: Vec<Row>,
    /// The token for the next page; `None` on the last one.
    pub next: Option<Bytes>,
}

/// At most `scan.limit` rows of `view`, after the page whose token is `token`. The pages of a listing may
/// come from different views. Together they have every key that existed throughout, in order and once.
///
/// # Errors
///
/// The errors of the view. [`ErrorKind::InvalidInput`] if the token is for another range or direction.
pub async fn page(view: &dyn View, mut scan: Scan, token: Option<&[u8]>) -> Result<Page> {
    let listing = listing_of(&scan);
    let limit = scan.limit;
    if let Some(token) = token {
        let key = PageToken::decode(token, &listing, &scan.range)?.key;
        scan.range.pass(key, scan.reverse);
    }
    if limit == 0 {
        return Ok(Page { rows: Vec::new(), next: token.map(Bytes::copy_from_slice) });
    }
    // One more row tells whether this is the last page.
    let mut rows: Vec<Row> = view.scan(Scan { limit: limit.saturating_add(1), ..scan }).try_collect().await?;
    let has_more = rows.len() > limit;
    rows.truncate(limit);
    let last = if has_more { rows.last() } else { None };
    let next = last.map(|last| PageToken { key: last.key.clone(), view: None }.encode(&listing));
    Ok(Page { rows, next })
}

/// The position of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageToken {
    /// The last key of the page.
    pub key: Bytes,
    /// The sequence and the time of the view that all pages share, if they do.
    pub view: Option<(u64, u64)>,
}

impl PageToken {
    /// The token as bytes. `listing` is any encoding of the direction and the range.
    pub fn encode(&self, listing: &[u8]) -> Bytes {
        let mut fields = Vec::new();
        put_bytes(&mut fields, KEY, &self.key);
        if let Some((sequence, time)) = self.view {
            put_number(&mut fields, SEQUENCE, sequence);
            if time > 0 {
                put_number(&mut fields, TIME, time);
            }
        }
        let mut length = Vec::new();
        put_varint(&mut length, fields.len() as u64);
        let checksum = key_hash(&[&length, &fields, listing].concat());
        [&fields[..], &[CHECKSUM], &checksum.to_le_bytes()].concat().into()
    }

    /// Reads a token of `listing`, whose keys are `range`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the bytes are not a token of that listing.
    pub fn decode(bytes: &[u8], listing: &[u8], range: &KeyRange) -> Result<Self> {
        // Encoding the token again and comparing the bytes verifies the checksum.
        let is_valid = |token: &Self| token.encode(listing) == bytes && range.holds(&token.key);
        let text = "the page token does not match these bounds and this direction; restart the listing";
        Self::parse(bytes).filter(is_valid).ok_or_else(|| Error::new(ErrorKind::InvalidInput, text))
    }

    /// Reads the fields before the checksum, and verifies nothing. A missing key is empty, and a missing time
    /// is 0.
    fn parse(mut bytes: &[u8]) -> Option<Self> {
        let key_length = usize::try_from(take_number(&mut bytes, KEY).unwrap_or(0)).ok()?;
        let key = Bytes::copy_from_slice(bytes.split_off(..key_length)?);
        let Some(sequence) = take_number(&mut bytes, SEQUENCE) else { return Some(Self { key, view: None }) };
        let time = take_number(&mut bytes, TIME).unwrap_or(0);
        Some(Self { key, view: Some((sequence, time)) })
    }
}

/// Encodes the direction and the range of a scan. A server encodes the listing of a request to the same
/// bytes, so this encoding must not change.
fn listing_of(scan: &Scan) -> Vec<u8> {
    let mut listing = vec![u8::from(scan.reverse)];
    let (start, end) = scan.range.as_slices();
    for (tag, bound) in [(RANGE_START, start), (RANGE_END, end)] {
        if let Bound::Included(key) | Bound::Excluded(key) = bound {
            put_bytes(&mut listing, tag, key);
        }
    }
    if matches!(end, Bound::Included(_)) {
        put_number(&mut listing, END_IS_INCLUDED, 1);
    }
    if matches!(start, Bound::Excluded(_)) {
        put_number(&mut listing, START_IS_EXCLUDED, 1);
    }
    listing
}

fn put_bytes(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_number(out, tag, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

fn put_number(out: &mut Vec<u8>, tag: u8, number: u64) {
    out.push(tag);
    put_varint(out, number);
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= u64::from(VARINT_CONTINUES) {
        out.push(number.to_le_bytes()[0] | VARINT_CONTINUES);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// If the next field has this tag, removes the tag and its varint from `bytes`, and returns the number.
/// `None` if the field has another tag, or if the varint is cut off or too long.
fn take_number(bytes: &mut &[u8], tag: u8) -> Option<u64> {
    *bytes = bytes.strip_prefix(&[tag])?;
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.try_get_u8().ok()?;
        number |= u64::from(byte & !VARINT_CONTINUES) << shift;
        if byte & VARINT_CONTINUES == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_with_any_changed_or_missing_byte_is_refused() {
        for (key, view) in [("", None), ("key", Some((0, 0))), ("key", Some((300, u64::MAX)))] {
            let token = PageToken { key: key.into(), view };
            let bytes = token.encode(b"listing");
            let decode = |bytes: &[u8]| PageToken::decode(bytes, b"listing", &KeyRange::ALL).ok();
            assert_eq!(decode(&bytes), Some(token));
            assert!(PageToken::decode(&bytes, b"another", &KeyRange::ALL).is_err());
            // Change each byte in turn, and also cut the token off before that byte. The change flips a bit
            // of the value and the continuation bit of a varint.
            for at in 0..bytes.len() {
                let mut changed = bytes.to_vec();
                changed[at] ^= 0x81;
                assert_eq!((decode(&changed), decode(&bytes[..at])), (None, None));
            }
        }
    }

    /// Anybody can compute the checksum. So a client that is limited to a prefix could forge a token with any
    /// key, and only the check of the range keeps it from reading other keys.
    #[test]
    fn f16_a_token_cannot_lead_out_of_the_range() {
        let is_accepted = |key: &'static str| {
            let token = PageToken { key: key.into(), view: None }.encode(b"");
            PageToken::decode(&token, b"", &KeyRange::prefix("shop/")).is_ok()
        };
        assert_eq!(
            ["", "secret", "shop/", "shop/a", "shop0"].map(is_accepted),
            [false, false, true, true, false]
        );
    }
}
