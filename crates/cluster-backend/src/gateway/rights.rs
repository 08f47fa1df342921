//! Checks of a guest's token, for a protocol that refuses a request before it looks at a key.
//!
//! Invariant: no check reads a key of the request, so a refusal reveals nothing about it.

use pentad_client::security::Scope;
use pentad_keyspace::{KeyRange, Result};

use super::Guest;

#[expect(clippy::missing_errors_doc, reason = "each method describes its refusal")]
impl Guest {
    /// Fails unless the token may read these keys of a namespace.
    pub fn may_read(&self, namespace: &str, ranges: impl IntoIterator<Item = KeyRange>) -> Result<()> {
        Ok(self.access.check_ranges(&[Scope::Read], namespace, ranges)?)
    }

    /// Fails unless the token may write these keys of a namespace.
    pub fn may_write(&self, namespace: &str, ranges: impl IntoIterator<Item = KeyRange>) -> Result<()> {
        Ok(self.access.check_ranges(&[Scope::Write], namespace, ranges)?)
    }

    /// Fails unless the token may both write and read these keys of a namespace.
    pub fn may_update(&self, namespace: &str, ranges: impl IntoIterator<Item = KeyRange>) -> Result<()> {
        Ok(self.access.check_ranges(&[Scope::Write, Scope::Read], namespace, ranges)?)
    }

    /// Fails unless the token may prune the batch log.
    pub fn may_prune(&self) -> Result<()> {
        Ok(self.access.check_scope(Some(Scope::Admin))?)
    }

    /// Counts a call that does not go through [`Guest::keyspace`], and fails if the token makes too many.
    pub fn may_call(&self) -> Result<()> {
        Ok(self.access.count()?)
    }
}
