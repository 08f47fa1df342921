//! The types that grow. [`Step`], [`Scan`] and [`Status`] cannot, because programs name all their members.
//!
//! Invariant: no implementation ignores an addition that it does not know. These types reach it only through
//! provided methods, whose defaults express each addition in older calls or refuse it as unsupported. The patterns
//! here have no wildcards, so an addition does not compile until its default exists.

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
    /// For implementations: the rows, through [`View::scan`].
    pub fn emulate(self, view: &(impl View + ?Sized)) -> Items<Row> {
        let Self { basic, skip } = self;
        let rows = view.scan(Scan { limit: basic.limit.saturating_add(skip), ..basic });
        let mut skipped = 0..skip;
        rows.try_filter(move |_| ready(skipped.next().is_none())).boxed()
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
