//! The methods of `Transaction` that read the deadline of a key.

use std::time::{Duration, SystemTime};

use pentad_core::limits::clip_key;

use super::Transaction;
use crate::batch::Expiry;
use crate::error::Result;

impl Transaction {
    /// When `key` expires; `None` if it never does, or is absent. The commit depends on the key, as after
    /// [`Transaction::get`]. A time to live that this transaction has set begins only at the commit, so the
    /// answer counts it from now.
    ///
    /// # Errors
    ///
    /// As [`View::info`](crate::View::info).
    pub async fn expires_at(&mut self, key: impl AsRef<[u8]>) -> Result<Option<SystemTime>> {
        let since_epoch = match self.expiry(clip_key(key.as_ref())).await? {
            Expiry::Never | Expiry::Keep => return Ok(None),
            Expiry::At(deadline) => Duration::from_nanos(deadline),
            Expiry::After(time) => {
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                now.saturating_add(time).min(Duration::from_nanos(u64::MAX))
            }
        };
        Ok(Some(SystemTime::UNIX_EPOCH + since_epoch))
    }

    /// For the front ends: [`Pending::expiry`](crate::Pending::expiry) alone, which is cheaper in a directory.
    /// An absent key never expires.
    #[doc(hidden)]
    pub async fn expiry(&mut self, key: &[u8]) -> Result<Expiry> {
        self.begin_call().await?;
        let part = self.part_mut();
        // A store in this process can look up the deadline without the rest of the metadata.
        if part.draft().writes.get(key).is_none()
            && let Some(view) = part.view.direct()
        {
            let deadline = view.deadline(key);
            part.draft().reads.add_key(key);
            return self.checked(deadline).map(Expiry::from);
        }
        Ok(self.info(key).await?.map_or(Expiry::Never, |entry| entry.expiry))
    }
}
