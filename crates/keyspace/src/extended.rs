//! The extensible forms of a step, a scan and a status.
//!
//! [`Step`], [`Scan`] and [`Status`] are exhaustive: programs name all their variants and fields, so an
//! addition would break those programs. New features therefore go into the non-exhaustive types of this file,
//! each of which wraps its basic type.
//!
//! A backend meets these types only in provided methods of its traits, such as `Keyspace::commit_extended`.
//! The default of such a method expresses each addition in older calls, or refuses it as unsupported.
//!
//! Invariant: no backend ignores an addition that it does not know. The patterns here have no wildcards, so
//! an addition does not compile until its default exists.

use std::future::ready;

use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::batch::Step;
use crate::error::{Error, Result};
use crate::keyspace::Status;
use crate::range::KeyRange;
use crate::view::{Items, Row, Scan, View};

/// A condition or an operation of [`Keyspace::commit_extended`](crate::Keyspace::commit_extended).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ExtendedStep {
    /// A step that every implementation knows.
    Basic(Step),
    /// Applies the batch only if the range has no live key.
    WhenEmpty(KeyRange),
}

/// Converts to the basic step with the same effect. A step that has none is
/// [unsupported](crate::ErrorKind::Unsupported).
impl TryFrom<ExtendedStep> for Step {
    type Error = Error;

    fn try_from(step: ExtendedStep) -> Result<Self> {
        Ok(match step {
            ExtendedStep::Basic(step) => step,
            // A range without keys has no key that is newer than `since`, so any sequence would do.
            ExtendedStep::WhenEmpty(range) => Self::WhenRange { range, keys: 0, since: 0 },
        })
    }
}

/// A request of [`View::scan_extended`]. Convert a [`Scan`], and set the other fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedScan {
    /// The options that every implementation knows.
    pub basic: Scan,
    /// How many rows to leave out at the start. They are read, but do not count towards the limit.
    pub skip: usize,
}

impl From<Scan> for ExtendedScan {
    fn from(basic: Scan) -> Self {
        Self { basic, skip: 0 }
    }
}

impl ExtendedScan {
    /// For implementations: serves the request through [`View::scan`], by reading the skipped rows and
    /// dropping them.
    pub fn emulate(self, view: &(impl View + ?Sized)) -> Items<Row> {
        let Self { basic, skip } = self;
        let rows = view.scan(Scan { limit: basic.limit.saturating_add(skip), ..basic });
        let mut rows_to_skip = skip;
        // Errors pass the filter, and do not count as skipped rows.
        let after_skip = rows.try_filter(move |_| {
            let is_kept = rows_to_skip == 0;
            rows_to_skip = rows_to_skip.saturating_sub(1);
            ready(is_kept)
        });
        after_skip.boxed()
    }
}

/// The answer of [`Keyspace::status_extended`](crate::Keyspace::status_extended).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedStatus {
    /// The fields that every implementation knows.
    pub basic: Status,
    /// The bytes that one copy of the whole store takes.
    pub stored_bytes: u64,
}
