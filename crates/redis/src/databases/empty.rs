//! The view of a database that has no namespace yet. Only a write creates the namespace.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan, Values, View, async_trait,
};

/// No keys, at the moment of another view.
#[derive(Debug)]
pub(super) struct Empty(pub(super) Arc<dyn View>);

#[async_trait]
impl View for Empty {
    fn sequence(&self) -> u64 {
        self.0.sequence()
    }

    fn time(&self) -> u64 {
        self.0.time()
    }

    fn may_have_tables(&self) -> bool {
        self.0.may_have_tables()
    }

    async fn get(&self, _: Lookup<'_>) -> Result<Option<Bytes>> {
        Ok(None)
    }

    async fn info(&self, _: Lookup<'_>) -> Result<Option<Info>> {
        Ok(None)
    }

    fn scan(&self, _: Scan) -> Items<Row> {
        stream::empty().boxed()
    }

    async fn estimate(&self, _: KeyRange) -> Result<Estimate> {
        Ok(Estimate::default())
    }

    fn newest_first(&self, _: Values, _: usize) -> Items<Aged> {
        stream::empty().boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        self.0.namespace(name).await
    }
}
