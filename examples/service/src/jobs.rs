//! A queue of jobs. Every process runs a worker.
//!
//! Invariant: one transaction takes a job and writes its result, so each job takes effect exactly once.

use std::time::Duration;

use pentad_any::prelude::*;
use pentad_any::{AsyncStore, AsyncTransaction, Codec, Result, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::users::USERS;

/// The key is the sequence that the producer saw, and the user. So older jobs come first.
const JOBS: TableDefinition<(u64, u64), Job> = TableDefinition::new("jobs").with_codec(Codec::Postcard);

#[derive(Deserialize, Serialize)]
pub(crate) enum Job {
    /// Gives ten credits to the user.
    Welcome,
}

pub(crate) fn add(transaction: &mut AsyncTransaction, user: u64, job: Job) -> Result<()> {
    let key = (transaction.sequence(), user);
    transaction.table(JOBS).put(key, job).map(drop)
}

pub(crate) async fn work(store: AsyncStore) {
    loop {
        if let Err(error) = run_or_wait(&store).await {
            eprintln!("the worker pauses: {error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn run_or_wait(store: &AsyncStore) -> Result<()> {
    if let Some(empty_at) = store.transact(run_next).await? {
        // The watch begins right after the view that had no job, so it misses none.
        store.table(JOBS).watch(empty_at + 1).await?.try_next().await?;
    }
    Ok(())
}

/// Runs the oldest job. If there is none, returns the sequence of the transaction.
async fn run_next(transaction: &mut AsyncTransaction) -> Result<Option<u64>> {
    let Some(((_, id), Job::Welcome)) = transaction.table(JOBS).pop_first().await? else {
        return Ok(Some(transaction.sequence()));
    };
    let mut users = transaction.table(USERS);
    if let Some(mut user) = users.get(id).await? {
        user.credits += 10;
        users.put(id, user)?;
    }
    Ok(None)
}
