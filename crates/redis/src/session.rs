//! A connection: reads its requests, and writes the replies in the same order.
//!
//! Invariants: for a client that does not read, the server buffers the replies to at most one group of
//! requests. Key commands that arrive together go to the store together.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use pentad_cluster_backend::{Connection, Gateway, Guest};
use pentad_keyspace::{At, Error, ErrorKind, Keyspace, Lookup};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::batcher::{Batcher, Invocation, Job, Watched};
use crate::commands::{Access, execute_on_namespace, find};
use crate::notifications::Subscriptions;
use crate::permission;
use crate::refusal::{Outcome, text_of, wrong};
use crate::reply::{Reply, Version};
use crate::request::{HTTP_REFUSAL, Request, Requests};
use crate::server::Shared;

mod connection;

/// The most requests that are answered as one group.
const GROUP_MAX: usize = 1_000;
/// The minimum free buffer space for one read from the connection.
const READ_BYTES: usize = 16 << 10;
/// Buffered replies are flushed at this many bytes.
const OUT_BYTES_MAX: usize = 1 << 20;

/// Commands between MULTI and EXEC.
#[derive(Debug, Default)]
struct Block {
    commands: Vec<Invocation>,
    is_broken: bool,
}

impl Block {
    fn add(&mut self, invocation: Invocation) -> Reply {
        if invocation.command.access == Access::Namespace {
            self.is_broken = true;
            return Reply::error(format!("'{}' cannot be used in a MULTI block", invocation.command.name));
        }
        self.commands.push(invocation);
        Reply::Simple("QUEUED".into())
    }
}

/// The state of a connection.
#[derive(Debug)]
pub(crate) struct Session {
    shared: Arc<Shared>,
    gateway: Gateway,
    id: u64,
    name: Bytes,
    version: Version,
    token: String,
    /// `None` until the client has authenticated.
    caller: Option<Guest>,
    namespace: Arc<str>,
    batcher: Option<Arc<Batcher>>,
    block: Option<Block>,
    watched: Vec<Watched>,
    subscriptions: Subscriptions,
    has_ended: bool,
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, gateway: Gateway) -> Self {
        Self {
            id: shared.next_connection(),
            shared,
            gateway,
            name: Bytes::new(),
            version: Version::default(),
            token: String::new(),
            caller: None,
            namespace: Arc::from(""),
            batcher: None,
            block: None,
            watched: Vec::new(),
            subscriptions: Subscriptions::default(),
            has_ended: false,
        }
    }

    /// Answers requests until either side ends the connection.
    pub(crate) async fn run(mut self, connection: Connection) {
        let peer = connection.peer();
        let (mut input, mut output) = tokio::io::split(connection);
        if !self.gateway.needs_token() {
            self.caller = self.gateway.admit(None).await.ok();
        }
        let (mut requests, mut buffer, mut out) = (Requests::default(), BytesMut::new(), BytesMut::new());
        while !self.has_ended {
            let mut group = Vec::new();
            let mut fault = None;
            while group.len() < GROUP_MAX {
                match requests.next(&mut buffer, self.caller.is_none()) {
                    Ok(Some(request)) => group.push(request),
                    Ok(None) => break,
                    Err(text) => {
                        fault = Some(text);
                        break;
                    }
                }
            }
            if !group.is_empty() || fault.is_some() {
                let mut sink = Sink { out: &mut out, output: &mut output, version: self.version };
                let mut sent = self.answer(group, &mut sink).await;
                if let Some(text) = fault {
                    if text == HTTP_REFUSAL {
                        self.gateway.report_wrong_protocol("the Redis port received an HTTP request");
                    }
                    self.has_ended = true;
                    sent = sent.and(sink.add(&Reply::error(text)).await);
                }
                if sent.and(sink.flush().await).is_err() {
                    break;
                }
                continue;
            }
            // One read has to bring a whole pipeline, or each of its commands would wait for a sync of its own.
            if buffer.capacity() - buffer.len() < READ_BYTES {
                buffer.reserve(2 * READ_BYTES);
            }
            tokio::select! {
                read = input.read_buf(&mut buffer) => match read {
                    Ok(0) | Err(_) => break,
                    Ok(_) => {}
                },
                message = self.subscriptions.next() => {
                    let Some(message) = message else { break };
                    let mut sink = Sink { out: &mut out, output: &mut output, version: self.version };
                    if sink.add(&message).await.and(sink.flush().await).is_err() {
                        break;
                    }
                }
            }
        }
        tracing::debug!(%peer, "a connection of a Redis client ended");
    }

    /// Answers requests in their order.
    async fn answer<W: AsyncWrite + Unpin>(
        &mut self,
        requests: Vec<Request>,
        sink: &mut Sink<'_, W>,
    ) -> Sent {
        // Commands on keys that were not executed yet.
        let mut group = Vec::new();
        for request in requests {
            let invocation = match self.parse_command(request) {
                Ok(invocation) => invocation,
                Err(text) => {
                    self.settle(&mut group, sink).await?;
                    if let Some(block) = &mut self.block {
                        block.is_broken = true;
                    }
                    sink.add(&Reply::Error(text)).await?;
                    continue;
                }
            };
            if invocation.command.access != Access::Connection
                && let Some(block) = &mut self.block
            {
                sink.add(&block.add(invocation)).await?;
                continue;
            }
            match invocation.command.access {
                Access::Connection => {
                    self.settle(&mut group, sink).await?;
                    let replies = self.connection_command(&invocation).await;
                    // The reply to HELLO already has the version that it selects.
                    sink.version = self.version;
                    for reply in replies {
                        sink.add(&reply).await?;
                    }
                }
                Access::Namespace => {
                    self.settle(&mut group, sink).await?;
                    sink.add(&self.namespace_command(&invocation).await.unwrap_or_else(Reply::from)).await?;
                }
                Access::Reads | Access::Writes | Access::Updates => group.push(invocation),
            }
            if self.has_ended {
                return Ok(());
            }
        }
        self.settle(&mut group, sink).await
    }

    /// The command of a request, if it exists and the client may use it.
    fn parse_command(&self, request: Request) -> Result<Invocation, String> {
        let mut words = request.into_iter();
        let name = words.next().unwrap_or_default();
        let arguments: Vec<Bytes> = words.collect();
        let Some(command) = find(&name) else {
            let text = |word: &Bytes| String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned();
            let beginnings: String =
                arguments.iter().take(20).map(|word| format!("'{}' ", text(word))).collect();
            return Err(format!(
                "ERR unknown command '{}', with args beginning with: {beginnings}",
                text(&name)
            ));
        };
        if self.caller.is_none() && !matches!(command.name, "auth" | "hello" | "quit" | "reset") {
            self.gateway.report_missing_token();
            return Err("NOAUTH Authentication required.".to_owned());
        }
        if !command.takes(arguments.len() + 1) {
            return Err(format!("ERR wrong number of arguments for '{}' command", command.name));
        }
        let may_be_used = ["subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit", "reset"];
        if self.version == Version::Resp2
            && self.subscriptions.count() > 0
            && !may_be_used.contains(&command.name)
        {
            return Err(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                command.name
            ));
        }
        let invocation = Invocation { command, arguments };
        if let Some(caller) = self.caller.as_ref().filter(|_| self.gateway.needs_token()) {
            permission::check(caller, &self.namespace, &invocation).map_err(|error| text_of(&error))?;
        }
        Ok(invocation)
    }

    /// Executes the commands that wait, and adds their replies.
    async fn settle<W: AsyncWrite + Unpin>(
        &mut self,
        group: &mut Vec<Invocation>,
        sink: &mut Sink<'_, W>,
    ) -> Sent {
        while !group.is_empty() {
            let job = Job::Each(group.clone());
            let replies = match self.batcher().await {
                Ok(batcher) if group.iter().any(Invocation::is_update) => batcher.queue(job).await,
                Ok(batcher) => batcher.answer(job).await,
                Err(error) => job.failed(&error),
            };
            group.drain(..replies.len().min(group.len()));
            for reply in replies {
                sink.add(&reply).await?;
            }
        }
        Ok(())
    }

    /// The queue for the token and the namespace of this connection.
    async fn batcher(&mut self) -> Result<Arc<Batcher>, Error> {
        if let Some(batcher) = &self.batcher {
            return Ok(Arc::clone(batcher));
        }
        let keyspace = selected(&self.caller().preparing_writes(), &self.namespace).await?;
        Ok(Arc::clone(self.batcher.insert(self.shared.batcher(&self.token, keyspace))))
    }

    fn caller(&self) -> &Guest {
        self.caller.as_ref().expect("`parse_command` refuses the commands of a client without a token")
    }

    async fn keyspace(&self) -> Result<Arc<dyn Keyspace>, Error> {
        selected(self.caller(), &self.namespace).await
    }

    async fn namespace_command(&self, invocation: &Invocation) -> Outcome {
        execute_on_namespace(
            invocation.command,
            &invocation.arguments,
            &*self.keyspace().await?,
            &self.shared.cursors,
        )
        .await
    }

    async fn execute(&mut self) -> Outcome {
        let watched = std::mem::take(&mut self.watched);
        let Some(block) = self.block.take() else { return wrong("EXEC without MULTI") };
        if block.is_broken {
            return Ok(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        let mut replies = self.batcher().await?.queue(Job::Block { watched, commands: block.commands }).await;
        Ok(replies.pop().unwrap_or(Reply::NullArray))
    }

    async fn watch(&mut self, keys: &[Bytes]) -> Outcome {
        let view = self.keyspace().await?.view(At::NOW).await?;
        for key in keys {
            let version = view.info(Lookup::Key(key)).await?.map(|info| info.sequence);
            if !self.watched.iter().any(|(known, _)| known == key) {
                self.watched.push((key.clone(), version));
            }
        }
        Ok(Reply::OK)
    }

    /// Authenticates the client with a token.
    async fn log_in(&mut self, token: &[u8]) -> Result<(), Reply> {
        let text = String::from_utf8_lossy(token);
        match self.gateway.admit(Some(&text)).await {
            Ok(caller) => {
                self.caller = Some(caller);
                self.token = text.into_owned();
                self.batcher = None;
                Ok(())
            }
            Err(failure) => Err(Reply::Error(format!("WRONGPASS {}", failure.message))),
        }
    }

    async fn select(&mut self, database: &[u8]) -> Outcome {
        let Ok(name) = std::str::from_utf8(database) else { return wrong("invalid DB index") };
        let name = if name == "0" { "" } else { name };
        let keyspace = self.caller().keyspace();
        // A token that only reads may select an existing namespace.
        if !name.is_empty() && keyspace.namespace(name, false).await?.is_none() {
            keyspace.namespace(name, true).await?;
        }
        self.namespace = Arc::from(name);
        self.batcher = None;
        Ok(Reply::OK)
    }
}

/// The keyspace of a database.
pub(crate) async fn selected(caller: &Guest, namespace: &str) -> Result<Arc<dyn Keyspace>, Error> {
    let missing = || Error::new(ErrorKind::KeyNotFound, format!("there is no namespace {namespace:?}"));
    caller.keyspace().namespace(namespace, false).await?.ok_or_else(missing)
}

/// Whether the client still takes replies.
type Sent = std::io::Result<()>;

/// Buffers replies and writes them to the connection.
struct Sink<'a, W> {
    out: &'a mut BytesMut,
    output: &'a mut W,
    version: Version,
}

impl<W: AsyncWrite + Unpin> Sink<'_, W> {
    async fn add(&mut self, reply: &Reply) -> Sent {
        reply.write(self.version, self.out);
        if self.out.len() > OUT_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Sent {
        self.output.write_all(self.out).await?;
        self.out.clear();
        self.output.flush().await
    }
}
