//! The leader: the only task that writes. It commits all waiting batches as one group.
//!
//! Invariants: sequences follow the order of requests, and a failed commit takes none. A commit is acknowledged and
//! visible only when it is as durable as requested. A refusal waits as well, because it can depend on an earlier commit
//! of the group. After a write with an unknown outcome the leader writes nothing more. The next open finds out.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError, RwLock};

use slatedb::{Db, DbSnapshot, DbTransaction, IsolationLevel};
use tokio::sync::{mpsc, oneshot};

use super::batch::{Batch, Change, Content, Outcome};
use super::layout::{self, State};
use super::reading;
use super::writer::Writer;
use crate::clock::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{Durability, Retention};

/// The most commits and bytes of a group.
const GROUP_COMMITS_MAX: usize = 4_096;
const GROUP_BYTES_MAX: usize = 32 << 20;
/// The most expired entries that a group removes.
const SWEPT_MAX: usize = 256;
/// The most commits that one write of a prune removes from the batch log.
const PRUNED_MAX: u64 = 1_024;

/// The channel for the result of a request.
pub(super) type Answer<T> = oneshot::Sender<Result<T>>;

/// A request to the leader.
pub(super) enum Request {
    Commit(Batch, Answer<Outcome>),
    /// Drops the commits below a sequence from the batch log.
    Prune(u64, Answer<u64>),
    /// Makes all commits with [`Durability::Memory`] durable.
    Sync(Answer<()>),
    Close(Answer<()>),
}

/// The visible state.
#[derive(Clone)]
pub(super) struct Published {
    pub(super) rows: Arc<DbSnapshot>,
    pub(super) state: State,
}

/// The writing side of a store.
pub(super) struct Leader {
    pub(super) db: Db,
    /// The store's URL.
    pub(super) name: Arc<str>,
    pub(super) ids: Arc<AtomicU64>,
    pub(super) clock: Clock,
    pub(super) durability: Durability,
    pub(super) retention: Retention,
    pub(super) state: State,
    pub(super) published: Arc<RwLock<Published>>,
    /// The error after which the leader writes nothing more.
    pub(super) failed: Option<Error>,
}

/// A commit in a group.
struct Pending {
    batch: Batch,
    answer: Answer<Outcome>,
    result: Option<Result<Outcome>>,
}

impl Leader {
    /// Takes the recorded retention, or records the `wanted` one durably.
    pub(super) async fn load_retention(&mut self, wanted: Option<Retention>) -> Result<()> {
        let row = reading::get(&self.db, &[layout::RETENTION]).await?;
        let recorded = row.map_or_else(|| Ok(Retention::default()), Retention::from_bytes)?;
        self.retention = wanted.unwrap_or(recorded);
        if self.retention == recorded {
            return Ok(());
        }
        let rows = self.begin()?;
        let put = rows.put([layout::RETENTION], self.retention.to_bytes());
        put.map_err(|error| Error::slate(self.doing(), &error))?;
        self.settle(rows, self.state, Durability::Disk).await
    }

    /// Serves requests until the store is closed or all handles are gone.
    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Request>) {
        let mut next = None;
        loop {
            let request = match next.take() {
                Some(request) => request,
                None => match requests.recv().await {
                    Some(request) => request,
                    None => return,
                },
            };
            match request {
                Request::Commit(batch, answer) => {
                    let mut weight = batch.weight();
                    let mut group = vec![Pending { batch, answer, result: None }];
                    while group.len() < GROUP_COMMITS_MAX && weight < GROUP_BYTES_MAX {
                        match requests.try_recv() {
                            Ok(Request::Commit(batch, answer)) => {
                                weight += batch.weight();
                                group.push(Pending { batch, answer, result: None });
                            }
                            Ok(other) => {
                                next = Some(other);
                                break;
                            }
                            Err(_) => break,
                        }
                    }
                    self.commit(group).await;
                }
                Request::Prune(before, answer) => tell(answer, self.prune(before).await),
                Request::Sync(answer) => tell(answer, self.sync().await),
                Request::Close(answer) => {
                    // Later requests get the error that the store is closed.
                    requests.close();
                    tell(answer, self.close().await);
                    return;
                }
            }
        }
    }

    async fn commit(&mut self, mut group: Vec<Pending>) {
        let written = self.write(&mut group).await;
        // The batches are dropped before the answers go out, because callers expect to have their buffers back.
        let answers: Vec<_> = group
            .into_iter()
            .map(|Pending { batch, answer, result }| {
                let result = match (&written, result) {
                    (Ok(()), Some(result)) => result,
                    (Ok(()), None) => {
                        Err(Error::new(ErrorKind::Internal, "a commit was left out of its group"))
                    }
                    (Err(error), _) => Err(error.clone()),
                };
                let may_be_there = written.is_err() || result.as_ref().is_ok_and(|outcome| outcome.applied);
                if may_be_there {
                    let_go_of_streams(&batch);
                }
                (answer, result)
            })
            .collect();
        for (answer, result) in answers {
            tell(answer, result);
        }
    }

    /// Writes a group, and sets the result of each of its commits.
    async fn write(&mut self, group: &mut [Pending]) -> Result<()> {
        let now_ns = self.clock.now_ns();
        loop {
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, self.state, now_ns);
            if !apply(&mut writer, group).await? {
                continue;
            }
            if writer.written == 0 {
                return Ok(());
            }
            writer.sweep(SWEPT_MAX).await?;
            // More commits than the group adds, so that a log beyond its window becomes shorter.
            writer.retain(self.retention, 2 * group.len() as u64 + 32).await?;
            let state = writer.seal()?;
            let durability =
                group.iter().map(|pending| pending.batch.durability.unwrap_or(self.durability)).max();
            return self.settle(rows, state, durability.unwrap_or(self.durability)).await;
        }
    }

    fn begin(&self) -> Result<DbTransaction> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.db.begin(IsolationLevel::Snapshot).map_err(|error| Error::slate(self.doing(), &error))
    }

    fn doing(&self) -> String {
        format!("cannot write to {}", self.name)
    }

    /// Commits the transaction, waits until it is durable, and publishes it.
    async fn settle(&mut self, rows: DbTransaction, state: State, durability: Durability) -> Result<()> {
        let settled = async {
            let handle = rows.commit().await?;
            if durability == Durability::Disk {
                self.db.flush().await?;
                if let Some(handle) = handle {
                    handle.await_durable().await?;
                }
            }
            self.db.snapshot()
        };
        match settled.await {
            Ok(rows) => {
                self.state = state;
                *self.published.write().unwrap_or_else(PoisonError::into_inner) = Published { rows, state };
                Ok(())
            }
            Err(error) => {
                let error = Error::slate(self.doing(), &error);
                let text =
                    format!("{error}; whether this write took place shows when the store is opened again");
                self.failed = Some(Error::new(
                    error.kind(),
                    format!("{error}; the store takes no more writes until it is opened again"),
                ));
                Err(Error::new(error.kind(), text))
            }
        }
    }

    async fn prune(&mut self, before: u64) -> Result<u64> {
        let end = before.min(self.state.sequence + 1);
        let mut pruned = 0;
        while self.state.oldest < end {
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, self.state, self.clock.now_ns());
            let count = (end - self.state.oldest).min(PRUNED_MAX);
            for _ in 0..count {
                writer.drop_oldest().await?;
            }
            let state = writer.seal()?;
            self.settle(rows, state, self.durability).await?;
            pruned += count;
        }
        Ok(pruned)
    }

    async fn sync(&mut self) -> Result<()> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.db.flush().await.map_err(|error| {
            let error =
                Error::slate(format!("cannot make the last commits to {} durable", self.name), &error);
            self.failed = Some(error.clone());
            error
        })
    }

    async fn close(&mut self) -> Result<()> {
        self.db.close().await.map_err(|error| Error::slate(format!("cannot close {}", self.name), &error))
    }
}

/// Applies the commits of a group in order. Returns false if a refused commit has written rows. Then the group must be
/// applied again without this commit.
async fn apply(writer: &mut Writer<'_>, group: &mut [Pending]) -> Result<bool> {
    for pending in group {
        if matches!(pending.result, Some(Err(_))) {
            continue;
        }
        let (state, written) = (writer.state, writer.written);
        match writer.apply(&pending.batch).await {
            Ok(outcome) => pending.result = Some(Ok(outcome)),
            Err(error) if is_refusal(&error) => {
                pending.result = Some(Err(error));
                if writer.written > written {
                    return Ok(false);
                }
                writer.state = state;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

/// Whether an error concerns only one batch.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::KeyNotFound | ErrorKind::LimitExceeded | ErrorKind::WrongType
    )
}

fn let_go_of_streams(batch: &Batch) {
    for change in &batch.changes {
        if let Change::Put { value: Content::Staged(staged), .. }
        | Change::PutHashed { value: Content::Staged(staged), .. } = change
        {
            staged.let_go();
        }
    }
}

/// Sends an answer. The caller may have stopped waiting, which is no error.
fn tell<T>(answer: Answer<T>, result: Result<T>) {
    let _nobody_waits = answer.send(result);
}
