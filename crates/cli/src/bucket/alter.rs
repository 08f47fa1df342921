//! Writes to a store on object storage.

use std::io::Read;
use std::path::Path;

use pentad_engine::{Expect, Expiry, Timestamp};
use pentad_object_backend::{self as object, Batch, Durability, Store};

use crate::error::{Failure, Result};
use crate::payload::{Staged, stage};
use crate::place::{Alter, Change, Changes, Content, Done, Kept, first_of_newest};
use crate::session::not_in_a_bucket;

/// A store in a bucket, open for writing.
#[derive(Debug)]
pub(super) struct BucketAlter<'s>(pub(super) &'s Store);

impl Alter for BucketAlter<'_> {
    fn name(&self) -> String {
        self.0.url().to_owned()
    }

    fn directory(&self) -> Option<&Path> {
        None
    }

    fn contains(&self, key: &[u8]) -> Result<bool> {
        Ok(self.0.snapshot()?.entry_info(key)?.is_some())
    }

    fn deadline(&self, key: &[u8]) -> Result<Option<Timestamp>> {
        Ok(self.0.snapshot()?.entry_info(key)?.and_then(|info| info.deadline_ns).map(Timestamp))
    }

    fn changes(&self) -> Box<dyn Changes + '_> {
        Box::new(BucketChanges { store: self.0, batch: Batch::new() })
    }

    fn stage(
        &self,
        source: &mut dyn Read,
        broken: &dyn Fn(std::io::Error) -> Failure,
        advance: &dyn Fn(u64),
    ) -> Result<Staged> {
        let finish = |stream: object::Stream| Ok(Content::Uploaded(stream.finish()?));
        stage(|| Ok(self.0.stream()?), finish, source, broken, advance)
    }

    fn prune(&self, kept: Kept) -> Result<(u64, Option<u64>)> {
        let before = match kept {
            Kept::From(sequence) => sequence,
            Kept::Newest(count) => first_of_newest(count, self.0.sequence()),
            Kept::Window(_) => return Err(not_in_a_bucket("pruning by bytes or seconds")),
        };
        Ok((self.0.prune(before)?, self.0.snapshot()?.oldest_commit()))
    }

    fn drop_namespace(&self, _: &str) -> Result<Done> {
        Err(not_in_a_bucket("a namespace"))
    }

    fn sync(&self) -> Result<()> {
        Ok(self.0.sync()?)
    }
}

#[derive(Debug)]
struct BucketChanges<'s> {
    store: &'s Store,
    batch: Batch,
}

impl Changes for BucketChanges<'_> {
    fn require(&mut self, key: &[u8], expect: Expect) {
        let expect = match expect {
            Expect::Absent => object::Expect::Absent,
            Expect::Value(value) => object::Expect::Value(value),
            Expect::Unmodified(sequence) => object::Expect::Unmodified(sequence.0),
            _ => object::Expect::Present,
        };
        self.batch.when(key, expect);
    }

    fn add(&mut self, change: Change<'_>) {
        let batch = &mut self.batch;
        match change {
            Change::Put { key, value, expiry } => put(batch, &key, value, expiry),
            Change::PutNamed { key, value } => put(batch, &key, value, Expiry::Never),
            Change::PutHashed { hash, .. } => {
                unreachable!("the value of the hash {hash:016x} is for a store in a directory")
            }
            Change::Delete { key } => batch.delete(key),
            Change::DeleteRange { bounds } => batch.delete_range(bounds),
            Change::DeletePrefix { prefix } => batch.delete_prefix(prefix),
            Change::Increment { key, by } => batch.increment(key, by),
            Change::SetExpiry { key, expiry } => batch.set_expiry(key, object_expiry(expiry)),
            Change::Rename { from, to } => batch.rename(from, to),
        };
    }

    fn soft(&mut self) {
        self.batch.durability(Durability::Memory);
    }

    fn len(&self) -> usize {
        self.batch.len()
    }

    fn commit(self: Box<Self>) -> Result<Done> {
        let object::Outcome { applied, sequence, deleted, renewed, counter, .. } =
            self.store.commit(self.batch)?;
        Ok(Done { applied, sequence, deleted, renewed, counter })
    }
}

fn put<'b>(batch: &'b mut Batch, key: &[u8], value: Content, expiry: Expiry) -> &'b mut Batch {
    match value {
        Content::Bytes(value) => batch.put_expiring(key, value, object_expiry(expiry)),
        Content::Uploaded(value) => batch.put_staged(key, value, object_expiry(expiry)),
        Content::Staged(_) => unreachable!("the value was staged for a store in a directory"),
    }
}

fn object_expiry(expiry: Expiry) -> object::Expiry {
    match expiry {
        Expiry::Never => object::Expiry::Never,
        Expiry::After(time) => object::Expiry::After(time),
        Expiry::At(time) => object::Expiry::AtNs(time.0),
    }
}
