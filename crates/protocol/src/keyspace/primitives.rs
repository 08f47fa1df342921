//! The calls below `ClientApi` and `KvBackend`, for any [`Caller`]. All nodes know them.

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Batch, Bytes, Capabilities, Consistency, Content, Items, Members, Outcome, Primitives, Result, Row, Step,
    Values,
};

use super::calls;
use crate::wire::WriteResult;
use crate::{Caller, Failure, Keys};

impl<C: Caller> Primitives for Keys<C> {
    fn capabilities(&self) -> Capabilities {
        calls::capabilities(self.caller.limits(), false)
    }

    async fn get(&self, key: &[u8], level: Consistency) -> Result<Option<Bytes>> {
        Ok(Keys::new(&self.caller).reading(level.into()).get(key).await?)
    }

    async fn get_many(&self, keys: &[Bytes], level: Consistency) -> Result<Vec<Option<Bytes>>> {
        Ok(Keys::new(&self.caller).reading(level.into()).get_many(keys.to_vec()).await?)
    }

    async fn exists(&self, key: &[u8]) -> Result<bool> {
        Ok(self.describe(key).await?.is_some())
    }

    async fn scan(&self, prefix: &[u8], values: Values) -> Result<(u64, Items<Row>)> {
        let keys_only = values == Values::None;
        // No key is that long, and a listing of keys needs no sequence.
        if keys_only && prefix.len() > self.caller.limits().key_bytes_max {
            return Ok((0, stream::empty().boxed()));
        }
        let found = self.collect_prefix(prefix, keys_only, usize::MAX).await?;
        let row = move |(key, value)| Ok(Row { key, value: (!keys_only).then_some(value), deadline: None });
        Ok((found.revision, stream::iter(found.entries).map(row).boxed()))
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let mut write = crate::Batch::new();
        for step in batch.steps {
            match step {
                Step::When { key, expect } => write.condition(key, expect),
                Step::Put { key, value: Content::Bytes(value), expiry } => {
                    write.put_bytes(key, value, expiry)
                }
                Step::Put { value: Content::Staged(staged), .. } if let Err(error) = staged.check() => {
                    return Err(error);
                }
                Step::Delete { key } => write.delete(key),
                Step::Increment { key, delta } => write.increment(key, delta),
                _ => return Err(Failure::invalid("this batch needs a keyspace").into()),
            };
        }
        if let Some(keys) = batch.keys_max {
            write.limit_keys(keys);
        }
        let WriteResult { applied, sequence, deleted, counter, .. } = Keys::commit(self, write).await?;
        Ok(Outcome { applied, sequence, deleted, counter, ..Outcome::default() })
    }

    async fn members(&self) -> Result<Members> {
        calls::members(&self.caller).await
    }
}
