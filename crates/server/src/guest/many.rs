//! Reads many values for a client of the network.
//!
//! Invariant: the read ends once its values exceed the memory budget. A short request can name one long value many
//! times, and a compressed store or a bucket makes a copy for each.

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Lookup, Result, View};

use super::handle::Guest;

/// The values between two checks. A bucket fetches them concurrently, so it gets more.
pub(super) const LOCAL_STEP: usize = 16;
const BUCKET_STEP: usize = 256;

impl Guest {
    pub(super) async fn read_many(
        &self,
        view: &dyn View,
        lookups: &[Lookup<'_>],
    ) -> Result<Vec<Option<Bytes>>> {
        let Some(account) = &self.account else { return view.get_many(lookups).await };
        let step = if self.service.backend.has_history() { LOCAL_STEP } else { BUCKET_STEP };
        let bytes_max = account.call_bytes_max();
        let mut values = Vec::with_capacity(lookups.len());
        let mut bytes = 0;
        for chunk in lookups.chunks(step) {
            let found = view.get_many(chunk).await?;
            bytes += found.iter().flatten().map(Bytes::len).sum::<usize>();
            if bytes > bytes_max && lookups.len() > 1 {
                let text = format!(
                    "the values exceed {bytes_max} bytes; read fewer keys, or raise --call-bytes-max"
                );
                return Err(Error::new(ErrorKind::LimitExceeded, text));
            }
            values.extend(found);
            pentad_keyspace::yield_periodically().await;
        }
        Ok(values)
    }
}
