//! A connection: reads its requests, and writes the replies in the same order.
//!
//! A command takes these steps:
//!
//! 1. `session` parses the request, and `permission` checks it against the token.
//! 2. Commands and `MULTI` blocks that arrive together form a job. A block after `WATCH`, or with a command
//!    that has no key, is a job of its own. A job that only reads runs at once, on one view. A job of plain
//!    `GET` commands needs no transaction (`batcher/gets.rs`), and a single one no view either.
//! 3. A job that may write joins the queue of its token and database (`batcher/queue.rs`). All waiting jobs share one
//!    transaction, and so one commit. If they hold only plain `SET` commands and increments, they need no
//!    transaction (`batcher/puts.rs`). A lone job skips the queue. After half a second the next
//!    batch begins beside a slow one; up to eight slow batches run at once.
//! 4. `databases` holds one keyspace transaction for each database, on the same view, and joins them into one
//!    commit. After a conflict all jobs run again.
//! 5. The server checks the token on the commit. A directory takes the buffered writes as they are, and
//!    checks the reads only if another commit came in between. A node gets a condition for each key that was
//!    read.
//!
//! A script runs on a thread of its queue, inside the same transaction. The cluster replicates only its
//! effects.
//!
//! Invariants: for a client that does not read, the server buffers the replies to at most one group of
//! requests. Key commands and MULTI blocks that arrive together go to the store together, and adjacent
//! messages go to the other nodes together.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pentad_keyspace::turns::TURNED_AWAY;
use pentad_server::accounts::off_workers;
use pentad_server::writes::TokioTimers;
use pentad_server::{Connection, Gateway, Guest};

use self::block::Block;
use crate::backlog::Backlog;
use crate::batcher::{BATCH_BYTES_MAX, Batcher, Deferral, Job, Step, WAIT_MAX, WatchedKey};
use crate::commands::Access;
use crate::invocation::Invocation;
use crate::link::Link;
use crate::permission;
use crate::pubsub::{Mailbox, Message, SubscriptionKind};
use crate::refusal::{Refusal, overloaded, wrong};
use crate::reply::{Reply, Version};
use crate::request::{HTTP_REFUSAL, Request, Requests};
use crate::server::Shared;

mod block;
mod clients;
mod connection;
pub(crate) mod info;
mod subscriptions;

/// The most requests that are answered as one group.
const GROUP_MAX: usize = 1_000;
/// The longest PUBLISH that joins a group.
const MESSAGE_BYTES_MAX: usize = 8 << 10;
/// After a group of this size, the connection lets the other tasks of its thread run.
const YIELDING_GROUP_MIN: usize = 64;
/// A connection reuses the lists of a group if they have room for at most this many steps.
const KEPT_STEPS_MAX: usize = 32;
/// The approximate memory of a watched key or a subscription, without its name.
const ENTRY_BYTES: usize = 512;

/// The requests that were not executed yet. The client has sent all `messages` before the first of the `steps`.
#[derive(Default)]
struct Group {
    messages: Vec<Message>,
    steps: Vec<Step>,
    /// An empty list, which the next job fills.
    replies: Vec<Reply>,
}

/// The state of a connection.
pub(crate) struct Session {
    shared: Arc<Shared>,
    gateway: Gateway,
    id: u64,
    mailbox: Arc<Mailbox>,
    name: Bytes,
    version: Version,
    /// `None` until the client has authenticated.
    caller: Option<Guest>,
    namespace: Arc<str>,
    batcher: Option<Arc<Batcher>>,
    block: Option<Block>,
    /// The watched keys, by namespace and key.
    watched: BTreeMap<(Arc<str>, Bytes), WatchedKey>,
    /// The subscribed channels and patterns.
    subscriptions: BTreeSet<(SubscriptionKind, Bytes)>,
    /// The memory of `watched` and `subscriptions`.
    entries_bytes: usize,
    has_ended: bool,
}

impl Session {
    async fn new(shared: Arc<Shared>, gateway: Gateway, mailbox: Arc<Mailbox>) -> Self {
        let caller = if gateway.needs_token() && !gateway.has_certificate() {
            None
        } else {
            gateway.admit(None).await.ok()
        };
        shared.counters.open_connections.fetch_add(1, Ordering::Relaxed);
        Self {
            shared,
            id: gateway.account().id(),
            gateway,
            mailbox,
            name: Bytes::new(),
            version: Version::default(),
            caller,
            namespace: Arc::from(""),
            batcher: None,
            block: None,
            watched: BTreeMap::new(),
            subscriptions: BTreeSet::new(),
            entries_bytes: 0,
            has_ended: false,
        }
    }

    /// Answers requests until either side ends the connection.
    pub(crate) async fn run(shared: Arc<Shared>, gateway: Gateway, connection: Connection) {
        let peer = connection.peer();
        let account = gateway.account();
        shared.counters.connections.fetch_add(1, Ordering::Relaxed);
        let mailbox = Arc::new(Mailbox::new(account));
        let backlog = Backlog::new(Arc::clone(account), Arc::clone(&shared.backlog_files));
        let link = Link::new(connection, account, backlog);
        let end = Self::new(shared, gateway, mailbox).await.serve(link).await;
        tracing::debug!(%peer, ?end, "a connection of a Redis client ended");
    }

    async fn serve(&mut self, mut link: Link) -> io::Result<()> {
        let mut requests = Requests::default();
        let mut expected_steps = 0;
        let mut group = Group::default();
        loop {
            group.steps.reserve_exact(expected_steps);
            let mut count = 0;
            while count < GROUP_MAX && !self.has_ended {
                link.is_authenticated = self.caller.is_some();
                match requests.next(&mut link.received, self.caller.is_none()) {
                    Ok(Some(request)) => match self.admit(request) {
                        Ok(invocation) if self.joins_group(&invocation) => {
                            group.steps.push(Step::Command(invocation));
                        }
                        // Boxed, because the future of a connection is as large as its largest path.
                        other => Box::pin(self.answer(other, &mut group, &mut link)).await?,
                    },
                    Ok(None) => break,
                    Err(text) => {
                        if text == HTTP_REFUSAL {
                            self.gateway.report_wrong_protocol("the Redis port received an HTTP request");
                        }
                        self.has_ended = true;
                        self.execute_group(&mut group, &mut link).await?;
                        link.send(&[Reply::error(text)], self.version).await?;
                    }
                }
                count += 1;
            }
            // The pipelines of a client tend to have one length.
            expected_steps = group.steps.len();
            self.shared.counters.commands.fetch_add(count as u64, Ordering::Relaxed);
            self.execute_group(&mut group, &mut link).await?;
            link.deliver(&self.mailbox, self.version).await?;
            if group.steps.capacity() > KEPT_STEPS_MAX {
                group.steps = Vec::new();
                group.replies = Vec::new();
            }
            link.flush().await?;
            if self.has_ended {
                return Ok(());
            }
            if count >= YIELDING_GROUP_MIN {
                tokio::task::yield_now().await;
            }
            if count == GROUP_MAX {
                continue;
            }
            if let Err(refusal) = self.reserve(&requests, &mut link).await {
                link.send(&[refusal.into()], self.version).await?;
                return link.flush().await;
            }
            // Only a subscription fills the mailbox.
            let mailbox = if self.subscriptions.is_empty() { None } else { Some(&*self.mailbox) };
            if !link.receive(requests.wanted_bytes(), mailbox).await? {
                return Ok(());
            }
        }
    }

    /// Waits until the budget covers the state of the connection, and its unfinished request.
    async fn reserve(&self, requests: &Requests, link: &mut Link) -> Result<(), Refusal> {
        let bytes_max = self.gateway.account().call_bytes_max();
        if self.entries_bytes > bytes_max {
            return wrong(format!("the subscriptions and watched keys need more than {bytes_max} bytes"));
        }
        let block_bytes = self.block.as_ref().map_or(0, |block| block.bytes);
        let bytes = requests.bytes() + block_bytes + self.entries_bytes + self.name.len();
        link.reserve(bytes).await.map_err(|failure| Refusal::Store(failure.into()))
    }

    /// Whether the command is a step of its own in the group.
    fn joins_group(&self, invocation: &Invocation) -> bool {
        self.block.is_none() && !matches!(invocation.command.access, Access::Connection | Access::Namespace)
    }

    /// Handles a request that was refused, or for which [`Self::joins_group`] is false.
    async fn answer(
        &mut self,
        admitted: Result<Invocation, Refusal>,
        group: &mut Group,
        link: &mut Link,
    ) -> io::Result<()> {
        match admitted {
            Ok(invocation) if self.subscriptions.is_empty() => self.defer(invocation, group, link).await,
            other => self.answer_alone(other, group, link).await,
        }
    }

    /// Adds a short PUBLISH or a part of a MULTI block to the group. Answers any other request at once.
    async fn defer(&mut self, invocation: Invocation, group: &mut Group, link: &mut Link) -> io::Result<()> {
        let step = match invocation.command.name {
            "multi" => Step::Answered(self.begin().unwrap_or_else(Reply::from)),
            "exec" if let Some(block) = self.take_plain_block() => block,
            name if name != "select" && self.is_queued(&invocation) => {
                Step::Answered(self.queue(invocation).await.unwrap_or_else(|refusal| self.refuse(refusal)))
            }
            "publish" if invocation.bytes() <= MESSAGE_BYTES_MAX => match self.message(&invocation) {
                Ok(message) => {
                    if !group.steps.is_empty() {
                        self.execute_group(group, link).await?;
                    }
                    group.messages.push(message);
                    return Ok(());
                }
                Err(refusal) => Step::Answered(refusal.into()),
            },
            _ => return self.answer_alone(Ok(invocation), group, link).await,
        };
        group.steps.push(step);
        Ok(())
    }

    /// Executes the waiting group, and then answers one request by itself.
    async fn answer_alone(
        &mut self,
        admitted: Result<Invocation, Refusal>,
        group: &mut Group,
        link: &mut Link,
    ) -> io::Result<()> {
        self.execute_group(group, link).await?;
        if self.has_ended {
            return Ok(());
        }
        let version = self.version;
        let was_subscribed = !self.subscriptions.is_empty();
        link.deliver(&self.mailbox, version).await?;
        let replies = match admitted {
            Err(refusal) => vec![self.refuse(refusal)],
            Ok(invocation) if self.is_queued(&invocation) => {
                vec![self.queue(invocation).await.unwrap_or_else(|refusal| self.refuse(refusal))]
            }
            Ok(invocation) if invocation.command.access == Access::Namespace => {
                group.steps.push(Step::Command(invocation));
                return self.execute_group(group, link).await;
            }
            Ok(invocation) if invocation.command.name == "exec" => {
                vec![self.execute(link).await.unwrap_or_else(Reply::from)]
            }
            Ok(invocation) => {
                let account = Arc::clone(self.gateway.account());
                let _call = account.begin_call(invocation.command.name, 1);
                let is_long = invocation.bytes() + self.entries_bytes > BATCH_BYTES_MAX;
                off_workers(|| is_long, self.connection_command(&invocation)).await
            }
        };
        self.update_account();
        if was_subscribed && self.subscriptions.is_empty() {
            // After the end of its last subscription, the client would take a message for a reply.
            link.deliver(&self.mailbox, version).await?;
        }
        // The reply to HELLO already has the version that it selects.
        link.send(&replies, self.version).await
    }

    /// The command of a request, if it exists and the client may use it.
    fn admit(&self, request: Request) -> Result<Invocation, Refusal> {
        let namespace = self.block.as_ref().map_or(&self.namespace, |block| &block.namespace);
        let invocation = Invocation::parse(request, namespace)?;
        let name = invocation.command.name;
        if self.caller.is_none() && !matches!(name, "auth" | "hello" | "quit" | "reset") {
            self.gateway.report_missing_token();
            return Err(Refusal::Command("NOAUTH Authentication required.".to_owned()));
        }
        if self.only_listens() && !name.ends_with("subscribe") && !matches!(name, "ping" | "quit" | "reset") {
            return wrong(format!(
                "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            ));
        }
        if let Some(caller) = &self.caller
            && self.gateway.needs_token()
        {
            permission::check(caller, &invocation)?;
        }
        Ok(invocation)
    }

    /// Whether the client has subscriptions, and a protocol in which messages look like replies.
    fn only_listens(&self) -> bool {
        self.version == Version::Resp2 && !self.subscriptions.is_empty()
    }

    /// Executes the commands that wait, and sends their replies.
    async fn execute_group(&mut self, group: &mut Group, link: &mut Link) -> io::Result<()> {
        let Group { messages, steps, replies } = group;
        if !messages.is_empty() {
            Box::pin(self.publish_group(std::mem::take(messages), link)).await?;
        }
        while !steps.is_empty() {
            let ready = steps.iter().map_while(|step| match step {
                Step::Answered(reply) => Some(reply.clone()),
                Step::Command(_) | Step::Block(..) => None,
            });
            replies.extend(ready);
            if replies.is_empty() {
                let mut job = Job::new(std::mem::take(steps));
                job.replies = std::mem::take(replies);
                self.run_job(&mut job, link).await;
                *steps = job.steps;
                *replies = job.replies;
            }
            steps.drain(..replies.len().min(steps.len()));
            link.send(replies, self.version).await?;
            replies.clear();
        }
        Ok(())
    }

    async fn publish_group(&self, messages: Vec<Message>, link: &mut Link) -> io::Result<()> {
        let call = self.gateway.account().begin_call("publish", messages.len() as u64);
        let replies = self.publish(messages).await;
        drop(call);
        link.send(&replies, self.version).await
    }

    /// Runs a job until at least its first step has a reply. The link gets the reservation for the replies.
    async fn run_job(&mut self, job: &mut Job, link: &mut Link) {
        let account = Arc::clone(self.gateway.account());
        let _call = account.begin_call(job.name(), 0);
        while job.replies.is_empty() {
            job.memory = Some(account.reservation());
            match job.deferral.take() {
                Some(Deferral::Memory(bytes)) => match Box::pin(link.prepay(bytes)).await {
                    Ok(()) => job.prepaid_bytes = bytes,
                    Err(failure) => job.fail(&failure.into()),
                },
                Some(Deferral::SlowScript) => job.runs_alone = true,
                Some(Deferral::Lock) => Box::pin(self.run_after_lock(job, link)).await,
                None => self.batcher().answer(job).await,
            }
        }
        account.activity().calls += job.replies.len() as u64;
        if let Some(memory) = job.memory.take() {
            link.reply_memory = memory;
        }
    }

    /// Repeats a job until no lock turns it away. The waiting room bounds the memory of all such jobs.
    async fn run_after_lock(&mut self, job: &mut Job, link: &mut Link) {
        let shared = Arc::clone(&self.shared);
        let deadline = tokio::time::Instant::now() + WAIT_MAX;
        let mut seat = None;
        while shared.waiting_room.wait::<TokioTimers>(&mut seat, &*job, deadline).await {
            // Its client has given up, and may write newer values on another connection.
            if link.has_input_ended() {
                self.has_ended = true;
                job.fail(&overloaded("the connection was closed behind a lock; nothing was written"));
                return;
            }
            self.batcher().answer(job).await;
            let is_locked = job.deferral.take_if(|deferral| matches!(deferral, Deferral::Lock)).is_some();
            if !is_locked || !job.replies.is_empty() {
                return;
            }
        }
        job.fail(&overloaded(TURNED_AWAY));
    }

    /// The queue for the token and the namespace of this connection.
    fn batcher(&mut self) -> &Batcher {
        let batcher = self.batcher.take();
        let batcher = batcher.unwrap_or_else(|| self.shared.batcher(&self.namespace, self.caller()));
        self.batcher.insert(batcher)
    }

    fn caller(&self) -> &Guest {
        self.caller.as_ref().expect("`admit` refuses the commands of a client without a token")
    }
}

fn entry_bytes(name: &[u8]) -> usize {
    ENTRY_BYTES + name.len()
}

impl Drop for Session {
    fn drop(&mut self) {
        self.shared.counters.open_connections.fetch_sub(1, Ordering::Relaxed);
        for (kind, name) in &self.subscriptions {
            self.shared.channels.remove(*kind, name, self.id);
        }
    }
}
