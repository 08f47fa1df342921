//! Applies the two kinds of increments.

use bytes::Bytes;
use pentad_keyspace::{Expiry, counters, escape_key};

use super::{Commit, Writer};
use crate::error::{Error, ErrorKind, Result};
use crate::store::layout::{Entry, NEVER, Stored};

impl Writer<'_> {
    /// Keeps the deadline, and refuses an overflow. Only a new counter gets `expiry`.
    pub(super) async fn increment(
        &mut self,
        commit: &mut Commit,
        key: &Bytes,
        delta: i64,
        expiry: Expiry,
    ) -> Result<()> {
        let old = self.entry(&commit.entry_key(key)).await?;
        let (number, deadline_ns) = match &old {
            Some(old) if old.is_live(self.now_ns) => (number_of(key, &old.value)?, old.deadline_ns),
            _ => (0, self.deadline(expiry, None)),
        };
        let sum =
            counters::add(key, number, delta).map_err(|error| refusal(ErrorKind::InvalidInput, error))?;
        self.put_counter(commit, key, old, sum, deadline_ns).await
    }

    /// Clears the deadline, and saturates. These are the rules of `KvBackend`.
    pub(super) async fn saturating_increment(
        &mut self,
        commit: &mut Commit,
        key: &Bytes,
        delta: i64,
    ) -> Result<()> {
        let old = self.entry(&commit.entry_key(key)).await?;
        let number = match &old {
            Some(old) if old.is_live(self.now_ns) => number_of(key, &old.value)?,
            _ => 0,
        };
        self.put_counter(commit, key, old, number.saturating_add(delta), NEVER).await
    }

    async fn put_counter(
        &mut self,
        commit: &mut Commit,
        key: &Bytes,
        old: Option<Entry>,
        sum: i64,
        deadline_ns: u64,
    ) -> Result<()> {
        let entry_key = commit.entry_key(key);
        let digits = Bytes::from(sum.to_string());
        let checksum = crc32fast::hash(&digits);
        commit.outcome.counter = Some(sum);
        self.insert(commit, &entry_key, old, Stored::Inline(digits), checksum, deadline_ns).await
    }
}

/// The number in `value`, which is the value of `key`.
fn number_of(key: &[u8], value: &Stored) -> Result<i64> {
    match value {
        Stored::Inline(bytes) => {
            counters::parse(key, bytes).map_err(|error| refusal(ErrorKind::WrongType, error))
        }
        Stored::Long(long) => {
            let cause = format!(
                "invalid number: the value of {} is a value of {} bytes",
                escape_key(key),
                long.length
            );
            Err(refusal(ErrorKind::WrongType, cause))
        }
    }
}

fn refusal(kind: ErrorKind, cause: impl std::fmt::Display) -> Error {
    Error::new(kind, format!("{cause}; nothing was written"))
}
