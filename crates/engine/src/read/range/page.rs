//! Pages: a listing that continues where it stopped, across calls, handles and processes.
//!
//! Each page is read from a new snapshot. If more rows follow, the page comes with a [`PageToken`], which
//! holds its last key. The next call begins after that key, so the store keeps no state between two pages.
//!
//! A token also holds a *seal*: a hash of its key, the bounds, the direction, the keyspace and the identity
//! of the store. The store computes the seal again, and so notices a token from another listing.
//!
//! Invariant: the pages of one listing together contain, in order and once, every key that existed
//! throughout. The store accepts a token only if it made it for the same bounds and direction. A token keeps
//! no version alive.

use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::Range;
use crate::error::{Error, ErrorKind, Result};
use crate::format::bytes::{length_u64, u64_at};
use crate::format::keyspace::{Bounds, Keyspace};
use crate::read::snapshot::Snapshot;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// The direction of a listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Ascending.
    #[default]
    Forward,
    /// Descending.
    Backward,
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The rows, in the order of the listing.
    pub rows: Vec<(Bytes, Value)>,
    /// Where the next page begins; `None` on the last page.
    pub next: Option<PageToken>,
}

/// The position of a listing.
///
/// Only the store that made a token accepts it, also after a restart. [`PageToken::to_bytes`] and
/// [`PageToken::from_bytes`] convert it for transport.
#[derive(Clone, PartialEq, Eq)]
pub struct PageToken {
    /// The last key of the page.
    key: Vec<u8>,
    /// The hash that ties the token to its store and its listing.
    seal: u64,
}

/// An encoded token has one byte with this version, then the seal in 8 little-endian bytes, and then the key.
const TOKEN_VERSION: u8 = 1;
const SEAL_OFFSET: usize = 1;
const KEY_OFFSET: usize = 9;

/// The tags that tell the parts of a seal's input apart.
const TAG_UNBOUNDED: u8 = 0;
const TAG_INCLUDED: u8 = 1;
const TAG_EXCLUDED: u8 = 2;
const TAG_LAST_KEY: u8 = 3;
const TAG_NAMESPACE: u8 = 4;

impl PageToken {
    /// The token as bytes: the last key of its page, and 9 bytes in front.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![TOKEN_VERSION];
        bytes.extend_from_slice(&self.seal.to_le_bytes());
        bytes.extend_from_slice(&self.key);
        bytes
    }

    /// Makes a token from bytes. The store checks their origin when it reads the page.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] when the bytes do not have the form of a token.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        if bytes.len() < KEY_OFFSET || bytes[0] != TOKEN_VERSION {
            return Err(Error::new(ErrorKind::InvalidInput, "these bytes are no page token"));
        }
        Ok(Self { key: bytes[KEY_OFFSET..].to_vec(), seal: u64_at(bytes, SEAL_OFFSET) })
    }
}

// Does not print the key, which belongs to the user and can be long.
impl fmt::Debug for PageToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PageToken").finish_non_exhaustive()
    }
}

impl Page {
    /// Reads at most `limit` rows of `bounds`, after the last key of the page that gave `token`.
    pub(crate) fn read(
        state: &Arc<StoreState>,
        keyspace: Keyspace,
        bounds: &Bounds,
        order: Order,
        limit: usize,
        token: Option<&PageToken>,
    ) -> Result<Self> {
        let remaining_bounds = match token {
            None => bounds.clone(),
            Some(token) => state.bounds_after(keyspace, bounds, order, token)?,
        };
        if limit == 0 {
            // The page has no last key, so the listing stays where it was.
            return Ok(Self { rows: Vec::new(), next: token.cloned() });
        }
        let mut range = Range::new(Snapshot::now(state, keyspace)?.pinned, remaining_bounds);
        let next_row = |range: &mut Range| match order {
            Order::Forward => range.next(),
            Order::Backward => range.next_back(),
        };
        let mut rows = Vec::new();
        while rows.len() < limit {
            let Some(row) = next_row(&mut range) else { return Ok(Self { rows, next: None }) };
            rows.push(row?);
        }
        // Looks one key further, so that the last page has no token.
        let mut keys = range.keys();
        let following_key = match order {
            Order::Forward => keys.next(),
            Order::Backward => keys.next_back(),
        };
        let has_more = following_key.transpose()?.is_some();
        let next = match rows.last() {
            Some((last_key, _)) if has_more => {
                let seal = state.seal(keyspace, bounds, order, last_key);
                Some(PageToken { key: last_key.to_vec(), seal })
            }
            _ => None,
        };
        Ok(Self { rows, next })
    }
}

impl StoreState {
    /// The part of `bounds` that follows the key of `token`. Fails if the token belongs to another listing.
    fn bounds_after(
        &self,
        keyspace: Keyspace,
        bounds: &Bounds,
        order: Order,
        token: &PageToken,
    ) -> Result<Bounds> {
        if self.seal(keyspace, bounds, order, &token.key) != token.seal {
            let text = format!(
                "the page token was not made by {} for these bounds and this direction; begin the listing anew",
                self.dir.display()
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let after = Bound::Excluded(token.key.clone());
        let (lower, upper) = bounds;
        Ok(match order {
            Order::Forward => (after, upper.clone()),
            Order::Backward => (lower.clone(), after),
        })
    }

    /// A hash that only the store can compute, because it includes the store's secret. It protects against
    /// mistakes, above all against tokens of another listing. Forging one would gain nothing: it leads only
    /// to rows within bounds that the caller may read anyway.
    fn seal(&self, keyspace: Keyspace, (lower, upper): &Bounds, order: Order, key: &[u8]) -> u64 {
        // The seed is the 8 bytes of the secret from offset 8 on.
        let mut hasher = Xxh3::with_seed(u64_at(&self.log.identity.secret, 8));
        hasher.update(&self.log.identity.store_id);
        hasher.update(&[u8::from(order == Order::Backward)]);
        // Each part has a tag and a length, so that different listings never give the same input.
        let mut add_part = |tag: u8, bytes: &[u8]| {
            hasher.update(&[tag]);
            hasher.update(&length_u64(bytes.len()).to_le_bytes());
            hasher.update(bytes);
        };
        for bound in [lower, upper] {
            match bound {
                Bound::Unbounded => add_part(TAG_UNBOUNDED, &[]),
                Bound::Included(bound_key) => add_part(TAG_INCLUDED, bound_key),
                Bound::Excluded(bound_key) => add_part(TAG_EXCLUDED, bound_key),
            }
        }
        add_part(TAG_LAST_KEY, key);
        if !keyspace.is_own() {
            add_part(TAG_NAMESPACE, &keyspace.number().to_le_bytes());
        }
        hasher.digest()
    }
}
