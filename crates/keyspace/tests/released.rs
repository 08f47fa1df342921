//! A backend that was written for the release `2dd466f1` must compile unchanged, and must serve later additions.

use std::sync::{Arc, Mutex};

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Aged, At, Batch, Blocking, Bytes, Capabilities, Commit, Consistency, Error, ErrorKind, Estimate, Expect,
    ExtendedScan, ExtendedStep, Info, Items, KeyRange, Keyspace, Lookup, Namespaces, Outcome, Result, Row,
    Scan, Status, Step, Upload, Values, View, Watch, WatchRequest, async_trait, wait,
};

/// Records its commits. Its first entry is damaged, and the keys `a` to `d` follow.
#[derive(Debug, Default)]
struct Released(Mutex<Vec<Vec<&'static str>>>);

fn refuse<T>() -> Result<T> {
    Err(Error::new(ErrorKind::Unsupported, "refused"))
}

#[rustfmt::skip]
#[async_trait]
impl Keyspace for Released {
    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let kinds = batch.steps.iter().map(|step| match step {
            Step::WhenRange { range: _, keys: 0, since: _ } => "no keys",
            Step::When { key: _, expect: Expect::Absent | Expect::Present | Expect::Value(_) | Expect::Unmodified(_) }
            | Step::WhenRange { .. } => "condition",
            Step::Put { key: _, value: _, expiry: _ } | Step::PutHashed { .. } | Step::Increment { .. }
            | Step::SetExpiry { .. } | Step::Rename { .. } => "put",
            Step::Delete { .. } | Step::DeleteWithHashed { .. } | Step::DeleteHashed { .. }
            | Step::DeleteRange { .. } => "delete",
            Step::InNamespace(_) | Step::DropNamespace(_) => "namespace",
        });
        self.0.lock().unwrap().push(kinds.collect());
        Ok(Outcome { applied: true, ..Outcome::default() })
    }
    async fn status(&self, _: Consistency) -> Result<Status> {
        Ok(Status { sequence: 7, oldest_commit: None, oldest_view: None, entries: 5 })
    }
    async fn stored_bytes(&self) -> Result<u64> { Ok(99) }
    async fn view(&self, _: At) -> Result<Arc<dyn View>> { Ok(Arc::new(Self::default())) }
    fn place(&self) -> String { String::new() }
    fn store_id(&self) -> Vec<u8> { Vec::new() }
    fn name(&self) -> &str { "" }
    fn capabilities(&self) -> Capabilities { Capabilities::default() }
    fn sequence_seen(&self) -> u64 { 7 }
    fn upload(&self) -> Result<Box<dyn Upload>> { refuse() }
    fn close(&self) -> Result<()> { refuse() }
    async fn last_value(&self) -> Result<Option<Bytes>> { refuse() }
    async fn sync(&self) -> Result<()> { refuse() }
    async fn watch(&self, _: WatchRequest) -> Result<Box<dyn Watch>> { refuse() }
    async fn commits(&self, _: u64) -> Result<Items<Commit>> { refuse() }
    async fn pairs(&self, _: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> { refuse() }
    async fn prune(&self, _: u64) -> Result<u64> { refuse() }
    async fn namespace(&self, _: &str, _: bool) -> Result<Option<Arc<dyn Keyspace>>> { refuse() }
    async fn namespaces(&self, _: Consistency) -> Result<Namespaces> { refuse() }
}

#[rustfmt::skip]
#[async_trait]
impl View for Released {
    fn scan(&self, Scan { range: _, reverse: _, values: _, deadlines: _, limit }: Scan) -> Items<Row> {
        let rows = ["a", "b", "c", "d"].map(|key| Ok(Row { key: key.into(), value: None, deadline: None }));
        stream::iter([refuse()]).chain(stream::iter(rows).take(limit)).boxed()
    }
    fn sequence(&self) -> u64 { 7 }
    fn time(&self) -> u64 { 0 }
    fn newest_first(&self, _: Values, _: usize) -> Items<Aged> { stream::iter([refuse()]).boxed() }
    async fn get(&self, _: Lookup<'_>) -> Result<Option<Bytes>> { refuse() }
    async fn info(&self, _: Lookup<'_>) -> Result<Option<Info>> { refuse() }
    async fn estimate(&self, _: KeyRange) -> Result<Estimate> { refuse() }
    async fn namespace(&self, _: &str) -> Result<Option<Arc<dyn View>>> { refuse() }
}

#[test]
fn a_released_backend_serves_the_additions() {
    let (backend, mut batch) = (Released::default(), Batch::new());
    let keyspace: &dyn Keyspace = &backend;
    batch.put("k", "v");
    let delete = ExtendedStep::Basic(Step::Delete { key: "k".into() });
    wait(keyspace.commit_extended(batch, vec![ExtendedStep::WhenEmpty(KeyRange::ALL), delete])).unwrap();
    assert_eq!(*backend.0.lock().unwrap(), [["put", "no keys", "delete"]]);

    let mut scan = ExtendedScan::from(Scan::keys(KeyRange::ALL));
    (scan.skip, scan.basic.limit) = (1, 2);
    let rows = Blocking(wait(keyspace.view(At::NOW)).unwrap().scan_extended(scan));
    assert_eq!(
        Vec::from_iter(rows.map(|row| Some(row.ok()?.key))),
        [None, Some("b".into()), Some("c".into())]
    );

    let status = wait(keyspace.status_extended(Consistency::Lease)).unwrap();
    assert_eq!((status.basic.sequence, status.stored_bytes), (7, 99));
}
