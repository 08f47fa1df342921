//! A durable queue of jobs. A job that a worker has taken stays in the store until it is done.
//!
//! After a crash, `recover` queues the unfinished jobs again. So a job can run twice, and must tolerate that.

use pentad_any::{Result, Store, TableDefinition};

const LAST_IDS: TableDefinition<&str, u64> = TableDefinition::new("last ids");
const WAITING: TableDefinition<u64, String> = TableDefinition::new("waiting");
const RUNNING: TableDefinition<u64, String> = TableDefinition::new("running");

fn push(store: &Store, job: &str) -> Result<u64> {
    store.transact(|transaction| {
        let id = transaction.table(LAST_IDS).increment("job", 1)?;
        transaction.table(WAITING).put_ref(id, job)?;
        Ok(id)
    })
}

/// Takes the oldest job. No other worker gets the same one.
fn take(store: &Store) -> Result<Option<(u64, String)>> {
    store.transact(|transaction| {
        let Some((id, job)) = transaction.table(WAITING).pop_first()? else { return Ok(None) };
        transaction.table(RUNNING).put(id, &job)?;
        Ok(Some((id, job)))
    })
}

/// Queues the unfinished jobs again. Call it only while no worker runs.
fn recover(store: &Store) -> Result<()> {
    store.transact(|transaction| {
        while let Some((id, job)) = transaction.table(RUNNING).pop_first()? {
            transaction.table(WAITING).put(id, job)?;
        }
        Ok(())
    })
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = Store::open(directory.path().join("queue.pentad"))?;
    push(&store, "pack the tea")?;
    push(&store, "send the invoice")?;
    take(&store)?; // this worker never finishes
    recover(&store)?;

    let mut done = Vec::new();
    while let Some((id, job)) = take(&store)? {
        println!("job {id}: {job}"); // outside the transaction, which may run several times
        store.table(RUNNING).delete(id)?;
        done.push(job);
    }
    assert_eq!(done, ["pack the tea", "send the invoice"]);
    Ok(store.close()?)
}
