//! Commands about the connection and the server, not about keys.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use pentad_keyspace::{Consistency, KeyRange};

use super::{Block, Session};
use crate::arguments::is;
use crate::batcher::Invocation;
use crate::commands::{Access, COMMANDS, Command, find};
use crate::notifications::is_channel;
use crate::refusal::{Outcome, text_of};
use crate::reply::{Reply, Version};

/// The Redis version that the server reports. The supported commands follow this version.
const REDIS_VERSION: &str = "7.2.0";

impl Session {
    /// Executes a command. Subscriptions have a reply for each channel.
    pub(super) async fn connection_command(&mut self, invocation: &Invocation) -> Vec<Reply> {
        let arguments = &invocation.arguments[..];
        let name = invocation.command.name;
        vec![match name {
            "subscribe" | "psubscribe" => return self.subscribe(arguments, name == "psubscribe"),
            "unsubscribe" | "punsubscribe" => return self.unsubscribe(arguments, name == "punsubscribe"),
            "ping" => self.ping(arguments),
            "echo" => Reply::Bulk(arguments[0].clone()),
            "hello" => self.hello(arguments).await,
            "auth" => self.auth(arguments).await,
            "select" if self.block.is_none() => self.select(&arguments[0]).await.unwrap_or_else(Reply::from),
            "select" => Reply::error("SELECT cannot be used in a MULTI block"),
            "multi" if self.block.is_some() => Reply::error("MULTI calls can not be nested"),
            "multi" => {
                self.block = Some(Block::default());
                Reply::OK
            }
            "exec" => self.execute().await.unwrap_or_else(Reply::from),
            "discard" => match self.block.take() {
                Some(_) => {
                    self.watched.clear();
                    Reply::OK
                }
                None => Reply::error("DISCARD without MULTI"),
            },
            "watch" if self.block.is_some() => Reply::error("WATCH inside MULTI is not allowed"),
            "watch" => self.watch(arguments).await.unwrap_or_else(Reply::from),
            "unwatch" => {
                self.watched.clear();
                Reply::OK
            }
            "quit" => {
                self.has_ended = true;
                Reply::OK
            }
            "reset" => self.reset().await,
            "client" => self.client(arguments),
            "command" => command(arguments),
            "config" => config(arguments),
            "info" => self.info().await.unwrap_or_else(Reply::from),
            "time" => time(),
            name => Reply::error(format!("'{name}' cannot be used here")),
        }]
    }

    fn ping(&self, arguments: &[Bytes]) -> Reply {
        match arguments {
            [] if self.version == Version::Resp2 && self.subscriptions.count() > 0 => {
                Reply::Array(vec![Reply::text("pong"), Reply::text("")])
            }
            [] => Reply::Simple("PONG".into()),
            [message] => Reply::Bulk(message.clone()),
            _ => Reply::error("wrong number of arguments for 'ping' command"),
        }
    }

    async fn auth(&mut self, arguments: &[Bytes]) -> Reply {
        // The user name before the password is ignored.
        let [.., token] = arguments else { return Reply::error("syntax error") };
        if arguments.len() > 2 {
            return Reply::error("syntax error");
        }
        if !self.gateway.needs_token() {
            return Reply::error("this node requires no token; connect without a password");
        }
        self.log_in(token).await.err().unwrap_or(Reply::OK)
    }

    async fn hello(&mut self, arguments: &[Bytes]) -> Reply {
        let (version, mut options) = match arguments {
            [] => (self.version, arguments),
            [version, options @ ..] => match &version[..] {
                b"2" => (Version::Resp2, options),
                b"3" => (Version::Resp3, options),
                _ => return Reply::Error("NOPROTO unsupported protocol version".to_owned()),
            },
        };
        while let [option, rest @ ..] = options {
            options = match rest {
                [_, token, rest @ ..] if is(option, "AUTH") => {
                    if self.gateway.needs_token()
                        && let Err(refusal) = self.log_in(token).await
                    {
                        return refusal;
                    }
                    rest
                }
                [name, rest @ ..] if is(option, "SETNAME") => {
                    self.name = name.clone();
                    rest
                }
                _ => return Reply::error("syntax error in HELLO"),
            };
        }
        if self.caller.is_none() {
            self.gateway.report_missing_token();
            return Reply::Error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
                 <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
                    .to_owned(),
            );
        }
        self.version = version;
        let number = if version == Version::Resp3 { 3 } else { 2 };
        let pair = |name: &str, value| (Reply::text(name), value);
        Reply::Map(vec![
            pair("server", Reply::text("pentad")),
            pair("version", Reply::text(REDIS_VERSION)),
            pair("proto", Reply::Integer(number)),
            pair("id", Reply::count(self.id)),
            pair("mode", Reply::text("standalone")),
            pair("role", Reply::text("master")),
            pair("modules", Reply::Array(Vec::new())),
        ])
    }

    async fn reset(&mut self) -> Reply {
        let (shared, gateway, id) = (self.shared.clone(), self.gateway.clone(), self.id);
        *self = Self { id, ..Self::new(shared, gateway) };
        if !self.gateway.needs_token() {
            self.caller = self.gateway.admit(None).await.ok();
        }
        Reply::Simple("RESET".into())
    }

    fn client(&mut self, arguments: &[Bytes]) -> Reply {
        match arguments {
            [verb] if is(verb, "ID") => Reply::count(self.id),
            [verb] if is(verb, "GETNAME") => match self.name.is_empty() {
                true => Reply::Null,
                false => Reply::Bulk(self.name.clone()),
            },
            [verb, name] if is(verb, "SETNAME") => {
                if name.iter().any(|byte| !(b'!'..=b'~').contains(byte)) {
                    return Reply::error(
                        "Client names cannot contain spaces, newlines or special characters.",
                    );
                }
                self.name = name.clone();
                Reply::OK
            }
            // The names and versions of client libraries are ignored.
            [verb, _, _] if is(verb, "SETINFO") => Reply::OK,
            [verb] if is(verb, "INFO") => {
                let name = String::from_utf8_lossy(&self.name);
                let version = if self.version == Version::Resp3 { 3 } else { 2 };
                Reply::text(format!("id={} name={name} db={} resp={version}", self.id, self.database()))
            }
            [verb, ..] => unknown_verb("CLIENT", verb),
            [] => Reply::error("wrong number of arguments for 'client' command"),
        }
    }

    fn database(&self) -> &str {
        if self.namespace.is_empty() { "0" } else { &self.namespace }
    }

    async fn info(&self) -> Outcome {
        let keys = self.keyspace().await?.status(Consistency::Linearizable).await?.entries;
        let uptime = self.shared.started.elapsed().as_secs();
        Ok(Reply::text(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\npentad_version:{}\r\nredis_mode:standalone\r\nuptime_in_seconds:{uptime}\r\n\r\n\
             # Persistence\r\nloading:0\r\naof_enabled:1\r\n\r\n# Replication\r\nrole:master\r\n\r\n\
             # Keyspace\r\ndb{}:keys={keys}\r\n",
            env!("CARGO_PKG_VERSION"),
            self.database(),
        )))
    }

    fn subscribe(&mut self, channels: &[Bytes], are_patterns: bool) -> Vec<Reply> {
        let caller = self.caller().clone();
        if self.block.is_some() {
            return vec![Reply::error("subscriptions cannot be changed in a MULTI block")];
        }
        if let Some(other) = channels.iter().find(|channel| !is_channel(channel, are_patterns)) {
            let other = String::from_utf8_lossy(other);
            let text =
                "only keyspace notifications are supported: __keyspace@0__:KEY and __keyevent@0__:EVENT";
            return vec![Reply::error(format!("no channel '{other}'; {text}"))];
        }
        if let Err(error) = caller.may_read(&self.namespace, [KeyRange::ALL]) {
            return vec![Reply::Error(text_of(&error))];
        }
        let kind = if are_patterns { "psubscribe" } else { "subscribe" };
        let mut replies = Vec::with_capacity(channels.len());
        for channel in channels {
            self.subscriptions.add(channel, are_patterns, &caller, &self.namespace);
            replies.push(self.subscribed(kind, Some(channel)));
        }
        replies
    }

    fn unsubscribe(&mut self, channels: &[Bytes], are_patterns: bool) -> Vec<Reply> {
        let kind = if are_patterns { "punsubscribe" } else { "unsubscribe" };
        let channels =
            if channels.is_empty() { self.subscriptions.all(are_patterns) } else { channels.to_vec() };
        if channels.is_empty() {
            return vec![self.subscribed(kind, None)];
        }
        let mut replies = Vec::with_capacity(channels.len());
        for channel in &channels {
            self.subscriptions.remove(channel, are_patterns);
            replies.push(self.subscribed(kind, Some(channel)));
        }
        replies
    }

    fn subscribed(&self, kind: &'static str, channel: Option<&Bytes>) -> Reply {
        let channel = Reply::value(channel.cloned());
        Reply::Push(vec![Reply::text(kind), channel, Reply::count(self.subscriptions.count())])
    }
}

fn unknown_verb(command: &str, verb: &[u8]) -> Reply {
    let verb = String::from_utf8_lossy(&verb[..verb.len().min(128)]);
    Reply::error(format!("unknown subcommand '{verb}'. Try {command} HELP."))
}

fn command(arguments: &[Bytes]) -> Reply {
    match arguments {
        [] => Reply::Array(COMMANDS.iter().map(description).collect()),
        [verb] if is(verb, "COUNT") => Reply::count(COMMANDS.len()),
        [verb] if is(verb, "LIST") => {
            Reply::Array(COMMANDS.iter().map(|command| Reply::text(command.name)).collect())
        }
        [verb, names @ ..] if is(verb, "INFO") => {
            Reply::Array(names.iter().map(|name| find(name).map_or(Reply::NullArray, description)).collect())
        }
        // Command documentation is in the manual, not here.
        [verb, ..] if is(verb, "DOCS") => Reply::Map(Vec::new()),
        [verb, ..] => unknown_verb("COMMAND", verb),
    }
}

fn description(command: &Command) -> Reply {
    let flag = match command.access {
        Access::Reads => "readonly",
        Access::Writes | Access::Updates => "write",
        Access::Namespace if command.name.starts_with("flush") => "write",
        Access::Namespace => "readonly",
        Access::Connection => "fast",
    };
    let mut parts = vec![Reply::text(command.name), Reply::Integer(command.arity)];
    parts.push(Reply::Array(vec![Reply::Simple(flag.into())]));
    parts.extend(command.keys.map(Reply::Integer));
    Reply::Array(parts)
}

/// The settings that clients ask for: data is safe on the disk, and there is no limit of databases.
fn config(arguments: &[Bytes]) -> Reply {
    const SETTINGS: [(&str, &str); 4] =
        [("appendonly", "yes"), ("appendfsync", "always"), ("save", ""), ("notify-keyspace-events", "KEg$x")];
    match arguments {
        [verb, names @ ..] if is(verb, "GET") => {
            let is_wanted = |name: &str| {
                names
                    .iter()
                    .any(|pattern| crate::pattern::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let found = SETTINGS.iter().filter(|(name, _)| is_wanted(name));
            Reply::Map(found.map(|(name, value)| (Reply::text(*name), Reply::text(*value))).collect())
        }
        // Programs switch notifications on before they subscribe. Here they are always on.
        [verb, name, _] if is(verb, "SET") && is(name, "NOTIFY-KEYSPACE-EVENTS") => Reply::OK,
        [verb, ..] => unknown_verb("CONFIG", verb),
        [] => Reply::error("wrong number of arguments for 'config' command"),
    }
}

fn time() -> Reply {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Reply::Array(vec![Reply::text(now.as_secs().to_string()), Reply::text(now.subsec_micros().to_string())])
}
