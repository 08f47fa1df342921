//! `Session`: one connection of a Redis client. It reads the requests, and writes the replies in the same
//! order.
//!
//! The loop in `Session::serve` repeats these steps:
//!
//! 1. It parses the requests that have arrived, and checks each against the client's token.
//! 2. It collects them in a `Group`. A step of the group is the work for one reply: a command on keys, a
//!    whole `MULTI` block, or a reply that is known already and only waits for the earlier replies.
//! 3. A request that cannot join the group, such as `SELECT`, `KEYS` or the `EXEC` after a `WATCH`, first
//!    makes the group run. The session then answers that request alone.
//! 4. It hands the steps to the batcher as one job, and sends the replies.
//! 5. It waits for more bytes, or for a published message if the client is a subscriber.
//!
//! A `Link` is the socket with its buffers. The kind of a request decides its way:
//!
//! | request | function | effect |
//! | --- | --- | --- |
//! | a command on keys or a script, outside a block | `collect_group` | It becomes a step. |
//! | `MULTI`, or most commands inside a block | `group_or_answer` | Its known reply becomes a step. |
//! | `EXEC` of only key commands, without `WATCH` | `group_or_answer` | The whole block becomes a step. |
//! | a short `PUBLISH` | `group_or_answer` | It joins the group's messages. |
//! | any other, or one that `admit` refuses | `answer_alone` | The group runs first. |
//!
//! For a subscriber, all requests but those of the first line go to `answer_alone`.
//!
//! The connections with the same token and database share a batcher, which runs a job in one of these ways:
//!
//! - A job that only reads runs at once, on one view. A job of plain `GET` commands needs no transaction
//!   (`batcher/gets.rs`), and a single `GET` needs no view either.
//! - A job that may write joins a queue (`batcher/queue.rs`), unless the queue is idle or the job has to run
//!   alone. All waiting jobs form a batch, which has one transaction and one commit. A batch of plain `SET`
//!   commands and increments needs no transaction (`batcher/puts.rs`). After half a second the next batch
//!   begins beside a slow batch; up to eight slow batches run at once.
//!
//! The transaction spans all databases that its commands use, on one view. A script runs inside it, on a
//! thread of the batcher, and the cluster replicates only the script's effects. The server checks the token
//! again on the commit. A local directory takes the buffered writes as they are, and checks the reads only if
//! another commit came in between. A cluster gets a condition for each key that was read. After a conflict,
//! all jobs of the batch run again.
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
use crate::request::{HTTP_REFUSAL, Request, RequestParser, Sender};
use crate::server::Shared;

mod block;
mod clients;
mod connection;
pub(crate) mod info;
mod subscriptions;

/// The most requests that are answered as one group.
const GROUP_MAX: usize = 1_000;
/// The longest PUBLISH that joins a group.
const GROUPED_PUBLISH_BYTES_MAX: usize = 8 << 10;
/// After a group of this size, the connection lets the other tasks of its thread run.
const YIELDING_GROUP_MIN: usize = 64;
/// A connection reuses the lists of a group if they have room for at most this many steps.
const KEPT_STEPS_MAX: usize = 32;
/// The approximate memory of a watched key or a subscription, without its name.
const ENTRY_BYTES: usize = 512;

/// The requests that wait to run together. The client has sent all `messages` before the first of the
/// `steps`.
#[derive(Default)]
struct Group {
    /// The messages of short PUBLISH commands.
    messages: Vec<Message>,
    steps: Vec<Step>,
    /// The list that the next job fills. It is empty between jobs, and is kept for its allocation.
    replies: Vec<Reply>,
}

/// The state of a connection.
pub(crate) struct Session {
    shared: Arc<Shared>,
    /// The way to the node for this connection: it checks tokens, and has the connection's memory account.
    gateway: Gateway,
    id: u64,
    /// The published messages that wait to be sent to this client.
    mailbox: Arc<Mailbox>,
    /// The name from `CLIENT SETNAME`.
    name: Bytes,
    version: Version,
    /// The client with the rights of its token; `None` until it has authenticated.
    caller: Option<Guest>,
    /// The namespace of the selected database; empty for database 0.
    namespace: Arc<str>,
    /// The batcher for `caller` and `namespace`. It is looked up on first use, and reset when either changes.
    batcher: Option<Arc<Batcher>>,
    /// The open block between MULTI and EXEC.
    block: Option<Block>,
    /// The watched keys, by namespace and key.
    watched: BTreeMap<(Arc<str>, Bytes), WatchedKey>,
    /// The subscribed channels and patterns.
    subscriptions: BTreeSet<(SubscriptionKind, Bytes)>,
    /// The memory of `watched` and `subscriptions`.
    entries_bytes: usize,
    /// Whether the connection closes once the pending replies are sent.
    has_ended: bool,
}

impl Session {
    async fn new(shared: Arc<Shared>, gateway: Gateway, mailbox: Arc<Mailbox>) -> Self {
        // A client is admitted at once if the node needs no token, or if its certificate is valid.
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
        let mut parser = RequestParser::default();
        let mut expected_steps = 0;
        let mut group = Group::default();
        loop {
            group.steps.reserve_exact(expected_steps);
            let request_count = self.collect_group(&mut parser, &mut group, &mut link).await?;
            // The pipelines of a client tend to have one length.
            expected_steps = group.steps.len();
            self.shared.counters.commands.fetch_add(request_count as u64, Ordering::Relaxed);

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
            if request_count >= YIELDING_GROUP_MIN {
                tokio::task::yield_now().await;
            }
            if request_count == GROUP_MAX {
                // The buffer may hold further whole requests.
                continue;
            }

            if let Err(refusal) = self.reserve(&parser, &mut link).await {
                link.send(&[refusal.into()], self.version).await?;
                return link.flush().await;
            }
            // Only a subscription fills the mailbox.
            let mailbox = if self.subscriptions.is_empty() { None } else { Some(&*self.mailbox) };
            let is_open = link.receive(parser.wanted_bytes(), mailbox).await?;
            if !is_open {
                return Ok(());
            }
        }
    }

    /// Parses up to `GROUP_MAX` of the received requests. Each joins the group or is answered at once.
    /// Returns the number of requests.
    async fn collect_group(
        &mut self,
        parser: &mut RequestParser,
        group: &mut Group,
        link: &mut Link,
    ) -> io::Result<usize> {
        let mut request_count = 0;
        while request_count < GROUP_MAX && !self.has_ended {
            link.is_authenticated = self.caller.is_some();
            let sender = if link.is_authenticated { Sender::Authenticated } else { Sender::Unauthenticated };
            match parser.next(&mut link.received, sender) {
                Ok(Some(request)) => match self.admit(request) {
                    Ok(invocation) if self.is_ordinary(&invocation) => {
                        group.steps.push(Step::Command(invocation));
                    }
                    // Boxed, because the future of a connection is as large as its largest path.
                    admitted => Box::pin(self.handle_special(admitted, group, link)).await?,
                },
                Ok(None) => break,
                // A protocol error ends the connection, after the replies to the earlier requests.
                Err(text) => {
                    if text == HTTP_REFUSAL {
                        self.gateway.report_wrong_protocol("the Redis port received an HTTP request");
                    }
                    self.has_ended = true;
                    self.execute_group(group, link).await?;
                    link.send(&[Reply::error(text)], self.version).await?;
                }
            }
            request_count += 1;
        }
        Ok(request_count)
    }

    /// Waits until the memory budget covers the state of the connection, and its unfinished request.
    async fn reserve(&self, parser: &RequestParser, link: &mut Link) -> Result<(), Refusal> {
        let bytes_max = self.gateway.account().call_bytes_max();
        if self.entries_bytes > bytes_max {
            return wrong(format!("the subscriptions and watched keys need more than {bytes_max} bytes"));
        }
        let block_bytes = self.block.as_ref().map_or(0, |block| block.bytes);
        let bytes = parser.bytes() + block_bytes + self.entries_bytes + self.name.len();
        link.reserve(bytes).await.map_err(|failure| Refusal::Store(failure.into()))
    }

    /// Whether this is a command on single keys or a script, outside of a MULTI block. Such a command simply
    /// joins the group.
    fn is_ordinary(&self, invocation: &Invocation) -> bool {
        self.block.is_none() && !matches!(invocation.command.access, Access::Connection | Access::Namespace)
    }

    /// Handles a request that `admit` has refused, or that is not ordinary. For a subscriber, such a request
    /// is always answered alone, after the messages that wait in its mailbox.
    async fn handle_special(
        &mut self,
        admitted: Result<Invocation, Refusal>,
        group: &mut Group,
        link: &mut Link,
    ) -> io::Result<()> {
        match admitted {
            Ok(invocation) if self.subscriptions.is_empty() => {
                self.group_or_answer(invocation, group, link).await
            }
            admitted => self.answer_alone(admitted, group, link).await,
        }
    }

    /// Adds a short PUBLISH or a part of a MULTI block to the group. Answers any other request at once.
    async fn group_or_answer(
        &mut self,
        invocation: Invocation,
        group: &mut Group,
        link: &mut Link,
    ) -> io::Result<()> {
        let step = match invocation.command.name {
            "multi" => Step::Answered(self.begin_block().unwrap_or_else(Reply::from)),
            "exec" if let Some(block) = self.take_plain_block() => block,
            // A SELECT joins its block in `answer_alone`, after the earlier steps have run.
            name if name != "select" && self.belongs_in_block(&invocation) => {
                Step::Answered(self.queue_or_refuse(invocation).await)
            }
            "publish" if invocation.bytes() <= GROUPED_PUBLISH_BYTES_MAX => {
                match self.message_of(&invocation) {
                    Ok(message) => {
                        // A group sends its messages first, so steps that came earlier have to run now.
                        if !group.steps.is_empty() {
                            self.execute_group(group, link).await?;
                        }
                        group.messages.push(message);
                        return Ok(());
                    }
                    Err(refusal) => Step::Answered(refusal.into()),
                }
            }
            _ => return self.answer_alone(Ok(invocation), group, link).await,
        };
        group.steps.push(step);
        Ok(())
    }

    /// Adds a command to the open block, and returns its reply. A failure also fails the block's EXEC.
    async fn queue_or_refuse(&mut self, invocation: Invocation) -> Reply {
        match self.queue_in_block(invocation).await {
            Ok(reply) => reply,
            Err(refusal) => self.refuse_and_break_block(refusal),
        }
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
        // HELLO and RESET change the version, but the waiting messages keep the version from before.
        let earlier_version = self.version;
        let was_subscribed = !self.subscriptions.is_empty();
        link.deliver(&self.mailbox, earlier_version).await?;
        let replies = match admitted {
            Err(refusal) => vec![self.refuse_and_break_block(refusal)],
            Ok(invocation) if self.belongs_in_block(&invocation) => {
                vec![self.queue_or_refuse(invocation).await]
            }
            // A command on a whole database is a job of its own.
            Ok(invocation) if invocation.command.access == Access::Namespace => {
                group.steps.push(Step::Command(invocation));
                return self.execute_group(group, link).await;
            }
            Ok(invocation) if invocation.command.name == "exec" => {
                vec![self.execute_block(link).await.unwrap_or_else(Reply::from)]
            }
            Ok(invocation) => self.run_connection_command(&invocation).await,
        };
        self.update_account();
        if was_subscribed && self.subscriptions.is_empty() {
            // The last messages go out before the reply that ends the last subscription. After that reply,
            // the client would mistake a message for a reply.
            link.deliver(&self.mailbox, earlier_version).await?;
        }
        // The reply to HELLO already has the version that it selects.
        link.send(&replies, self.version).await
    }

    /// Runs a command that needs no transaction, and counts it as one call. If the command or the session's
    /// state is large, the runtime first hands the other tasks of this worker thread to another thread.
    async fn run_connection_command(&mut self, invocation: &Invocation) -> Vec<Reply> {
        let account = Arc::clone(self.gateway.account());
        let _call = account.begin_call(invocation.command.name, 1);
        let is_long = invocation.bytes() + self.entries_bytes > BATCH_BYTES_MAX;
        off_workers(|| is_long, self.connection_command(invocation)).await
    }

    /// The command of a request, if it exists and the client may use it.
    fn admit(&self, request: Request) -> Result<Invocation, Refusal> {
        // A SELECT inside a block applies to the block's later commands, but to the session only at EXEC.
        let namespace = self.block.as_ref().map_or(&self.namespace, |block| &block.namespace);
        let invocation = Invocation::parse(request, namespace)?;
        let name = invocation.command.name;
        if self.caller.is_none() && !matches!(name, "auth" | "hello" | "quit" | "reset") {
            self.gateway.report_missing_token();
            return Err(Refusal::Command("NOAUTH Authentication required.".to_owned()));
        }
        if self.is_resp2_subscriber() && !is_allowed_while_subscribed(name) {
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

    /// Whether the client has subscriptions and speaks RESP2, in which messages look like replies.
    fn is_resp2_subscriber(&self) -> bool {
        self.version == Version::Resp2 && !self.subscriptions.is_empty()
    }

    /// Runs the whole group, and sends its replies. A job may answer only its first steps, so this can take
    /// several jobs.
    async fn execute_group(&mut self, group: &mut Group, link: &mut Link) -> io::Result<()> {
        let Group { messages, steps, replies } = group;
        if !messages.is_empty() {
            Box::pin(self.publish_group(std::mem::take(messages), link)).await?;
        }
        while !steps.is_empty() {
            // Leading steps whose replies are known need no job.
            let ready = steps.iter().map_while(|step| match step {
                Step::Answered(reply) => Some(reply.clone()),
                Step::Command(_) | Step::Block(..) => None,
            });
            replies.extend(ready);
            if replies.is_empty() {
                // The job borrows both lists and hands them back, so that their allocations are reused.
                let mut job = Job::new(std::mem::take(steps));
                job.replies = std::mem::take(replies);
                self.run_job(&mut job, link).await;
                *steps = job.steps;
                *replies = job.replies;
            }
            // Each reply finishes one step.
            steps.drain(..replies.len().min(steps.len()));
            link.send(replies, self.version).await?;
            replies.clear();
        }
        Ok(())
    }

    /// Publishes the messages of a group on all nodes, and sends the reply to each PUBLISH.
    async fn publish_group(&self, messages: Vec<Message>, link: &mut Link) -> io::Result<()> {
        let call = self.gateway.account().begin_call("publish", messages.len() as u64);
        let replies = self.publish(messages).await;
        drop(call);
        link.send(&replies, self.version).await
    }

    /// Runs a job until at least its first step has a reply. The link gets the reservation for the replies.
    ///
    /// The batcher may hand the job back with a *deferral*: a reason why it could not run in its batch. This
    /// function removes that reason, and submits the job again. A job may also come back with neither a reply
    /// nor a deferral, because its batch was full; the loop then just submits it again.
    async fn run_job(&mut self, job: &mut Job, link: &mut Link) {
        let account = Arc::clone(self.gateway.account());
        // This measures the time and counts 0 calls. The answered steps are counted below.
        let _call = account.begin_call(job.name(), 0);
        while job.replies.is_empty() {
            job.memory = Some(account.reservation());
            match job.deferral.take() {
                // The memory budget had no room for the replies.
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

    /// Repeats a job that the lock of an exclusive transaction has turned away, for at most `WAIT_MAX`. The
    /// job holds a seat in the waiting room, which bounds the memory of all such jobs and says when to try
    /// again.
    async fn run_after_lock(&mut self, job: &mut Job, link: &mut Link) {
        let shared = Arc::clone(&self.shared);
        let deadline = tokio::time::Instant::now() + WAIT_MAX;
        let mut seat = None;
        while shared.waiting_room.wait::<TokioTimers>(&mut seat, &*job, deadline).await {
            // A client that has hung up may write newer values on another connection. This job must not
            // overwrite them.
            if link.has_input_ended() {
                self.has_ended = true;
                job.fail(&overloaded("the connection was closed behind a lock; nothing was written"));
                return;
            }
            self.batcher().answer(job).await;
            // Another refusal by the lock is cleared here, and the loop waits again. Any other deferral stays
            // in the job, for `run_job`.
            let is_locked = job.deferral.take_if(|deferral| matches!(deferral, Deferral::Lock)).is_some();
            if !is_locked || !job.replies.is_empty() {
                return;
            }
        }
        job.fail(&overloaded(TURNED_AWAY));
    }

    /// The batcher for the token and the namespace of this connection.
    fn batcher(&mut self) -> &Batcher {
        let batcher = self.batcher.take();
        let batcher = batcher.unwrap_or_else(|| self.shared.batcher(&self.namespace, self.caller()));
        self.batcher.insert(batcher)
    }

    fn caller(&self) -> &Guest {
        self.caller.as_ref().expect("`admit` refuses the commands of a client without a token")
    }
}

/// Whether a subscriber may use this command in RESP2.
fn is_allowed_while_subscribed(name: &str) -> bool {
    name.ends_with("subscribe") || matches!(name, "ping" | "quit" | "reset")
}

/// The approximate memory of a watched key or a subscription with this name.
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
