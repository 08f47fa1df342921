//! `CounterGroups`: lets the concurrent increments of one row share a transaction, and so its sync.
//!
//! A *group* is a list of increments, and the future that commits them. A caller joins the newest group of its row. If
//! that has begun, the caller starts a new one, which first waits for it. So a lone increment begins at once.
//!
//! No task is spawned. Each member polls the future of its group, and that polls the previous group.
//!
//! Invariant: a member that is dropped, or no longer polled, neither fails nor delays another one.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use pentad_core::turns::CallStyle;
use pentad_keyspace::{Expiry, Result};

use crate::AsyncStore;

/// The arguments of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Increment {
    pub(super) delta: i64,
    pub(super) expiry: Expiry,
}

/// The properties that all members of a group share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RowId {
    /// The address of the handle's keyspace. Its name would not tell a dropped namespace from its successor.
    keyspace: usize,
    /// A blocking group blocks the thread that polls it, so it must have no asynchronous member.
    is_blocking: bool,
    literal_key: Vec<u8>,
    key_type: &'static str,
    value_type: TypeId,
    is_json: bool,
}

impl RowId {
    pub(super) fn new<V: 'static>(
        store: &AsyncStore,
        literal_key: Vec<u8>,
        key_type: &'static str,
        is_json: bool,
    ) -> Self {
        Self {
            keyspace: Arc::as_ptr(store.keyspace()).addr(),
            is_blocking: store.call_style == CallStyle::Blocking,
            literal_key,
            key_type,
            value_type: TypeId::of::<V>(),
            is_json,
        }
    }
}

/// The result for each member of a group, or the error of them all.
pub(super) type Sums<V> = Result<Vec<Result<V>>>;
/// The increments of a group; `None` once it has begun.
type Waiting = Arc<Mutex<Option<Vec<Increment>>>>;

struct Group<V> {
    waiting: Waiting,
    sums: Shared<BoxFuture<'static, Arc<Sums<V>>>>,
    /// `Shared` tells a second poller to wait for the first one, who may be dropped without another poll.
    polling: Mutex<()>,
}

impl<V> Group<V> {
    async fn finished(&self) -> Arc<Sums<V>> {
        let mut sums = self.sums.clone();
        poll_fn(|context| {
            let _polling = lock(&self.polling);
            sums.poll_unpin(context)
        })
        .await
    }
}

/// The newest group of each row that has calls in progress.
#[derive(Debug, Default)]
pub(super) struct CounterGroups(Mutex<HashMap<RowId, Weak<dyn Any + Send + Sync>>>);

/// The place of a call in its group. The last member of a row's newest group removes the row from the map.
struct Member<'g, V> {
    groups: &'g CounterGroups,
    row: RowId,
    /// Only the drop leaves `None` here.
    group: Option<Arc<Group<V>>>,
    position: usize,
}

impl<V> Drop for Member<'_, V> {
    fn drop(&mut self) {
        self.group = None;
        let mut newest = lock(&self.groups.0);
        if newest.get(&self.row).is_some_and(|group| group.strong_count() == 0) {
            newest.remove(&self.row);
        }
    }
}

impl CounterGroups {
    /// Applies `increment` to `row`. If the call starts a group, `commit` gets the increments of all its members.
    pub(super) async fn apply<V: Clone + Send + Sync + 'static>(
        &self,
        row: RowId,
        increment: Increment,
        commit: impl FnOnce(Vec<Increment>) -> BoxFuture<'static, Sums<V>> + Send + 'static,
    ) -> Result<V> {
        let (group, position) = self.join(&row, increment, commit);
        let member = Member { groups: self, row, group: Some(group), position };
        let sums = member.group.as_ref().expect("only the drop takes it").finished().await;
        match &*sums {
            Ok(sums) => sums[member.position].clone(),
            Err(error) => Err(error.clone()),
        }
    }

    /// Returns the group that has taken `increment`, and its position there.
    fn join<V: Send + Sync + 'static>(
        &self,
        row: &RowId,
        increment: Increment,
        commit: impl FnOnce(Vec<Increment>) -> BoxFuture<'static, Sums<V>> + Send + 'static,
    ) -> (Arc<Group<V>>, usize) {
        let mut newest = lock(&self.0);
        let previous = newest.get(row).and_then(Weak::upgrade);
        let previous = previous.map(|group| group.downcast::<Group<V>>().expect("the row names the type"));
        if let Some(group) = &previous
            && let Some(waiting) = &mut *lock(&group.waiting)
        {
            waiting.push(increment);
            return (Arc::clone(group), waiting.len() - 1);
        }

        let waiting = Arc::new(Mutex::new(Some(vec![increment])));
        let own_waiting = Arc::clone(&waiting);
        let sums = async move {
            if let Some(previous) = previous {
                previous.finished().await;
            }
            let increments = lock(&own_waiting).take().expect("a group begins once");
            Arc::new(commit(increments).await)
        };
        let group = Arc::new(Group { waiting, sums: sums.boxed().shared(), polling: Mutex::default() });
        newest.insert(row.clone(), Arc::<Group<V>>::downgrade(&group));
        (group, 0)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
