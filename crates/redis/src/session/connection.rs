//! The *connection commands*: those that concern the connection, the server or the channels, and so need no
//! transaction.
//!
//! The session calls `Session::connection_command` for each of them, also for those inside a MULTI block.
//! That function dispatches all of them. This file implements SELECT, AUTH, HELLO, COMMAND and CONFIG.
//!
//! `Invocation` has already checked the number of arguments and the name of any subcommand, so this file
//! indexes the arguments without a check. A batcher runs the commands on keys for one token and one database,
//! so AUTH and SELECT reset it, and the session looks up another on first use.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::Consistency;
use pentad_keyspace::files::SizeReport;

use super::Session;
use super::info::REDIS_VERSION;
use crate::arguments::{integer, is, shown};
use crate::commands::{Access, COMMANDS, Command, find, perform_stateless};
use crate::databases::namespace_of;
use crate::invocation::Invocation;
use crate::pattern::matches;
use crate::pubsub::SubscriptionKind;
use crate::refusal::{Outcome, Refusal, text_of};
use crate::reply::{Reply, Version};

/// The most names in COMMAND INFO, whose reply is fifty times as large as its request.
const COMMAND_INFO_NAMES_MAX: usize = 1_024;

impl Session {
    /// Runs a connection command. It has one reply, except that SUBSCRIBE, UNSUBSCRIBE and their variants
    /// have a reply for each channel.
    pub(super) async fn connection_command(&mut self, invocation: &Invocation) -> Vec<Reply> {
        let arguments = &invocation.arguments[..];
        let name = invocation.command.name;
        let outcome = match name {
            "subscribe" => return self.subscribe_or_fail(arguments, SubscriptionKind::Channel).await,
            "psubscribe" => return self.subscribe_or_fail(arguments, SubscriptionKind::Pattern).await,
            "unsubscribe" => return self.unsubscribe(arguments, SubscriptionKind::Channel),
            "punsubscribe" => return self.unsubscribe(arguments, SubscriptionKind::Pattern),
            "publish" => match self.message_of(invocation) {
                Ok(message) => return self.publish(vec![message]).await,
                Err(refusal) => Err(refusal),
            },
            "pubsub" => self.describe_channels(&arguments[0], &arguments[1..]).await,
            // A subscriber in RESP2 expects the reply in the form of a message.
            "ping" if self.is_resp2_subscriber() && arguments.len() < 2 => {
                Ok(Reply::Array(vec![Reply::text("pong"), Reply::Bulk(arguments.concat().into())]))
            }
            "hello" => Ok(self.hello(arguments).await),
            "auth" => Ok(self.auth(arguments).await),
            "select" => self.select(&arguments[0]).await,
            "multi" => self.begin_block(),
            "discard" => self.discard(),
            "watch" => self.watch(arguments).await,
            "unwatch" => {
                self.take_watched();
                Ok(Reply::OK)
            }
            "quit" => {
                self.has_ended = true;
                Ok(Reply::OK)
            }
            "reset" => {
                // Dropping the old session ends its subscriptions. The mailbox stays, because its last
                // messages still have to be sent.
                let shared = Arc::clone(&self.shared);
                let mailbox = Arc::clone(&self.mailbox);
                *self = Self::new(shared, self.gateway.clone(), mailbox).await;
                Ok(Reply::Simple("RESET".into()))
            }
            "client" => self.client(arguments),
            "command" => Ok(command_reply(arguments)),
            "config" => Ok(config_reply(arguments, self.caller().size().unwrap_or_default())),
            "info" => self.info(arguments).await,
            // PING, ECHO and TIME.
            _ => perform_stateless(invocation),
        };
        vec![outcome.unwrap_or_else(Reply::from)]
    }

    /// Runs SUBSCRIBE or PSUBSCRIBE. After a failure, the error is the only reply.
    async fn subscribe_or_fail(&mut self, names: &[Bytes], kind: SubscriptionKind) -> Vec<Reply> {
        let replies = self.subscribe(names, kind).await;
        replies.unwrap_or_else(|error| vec![Reply::Error(text_of(&error))])
    }

    async fn select(&mut self, database: &[u8]) -> Outcome {
        self.namespace = self.selectable(database).await?;
        // The batcher belongs to the previous database.
        self.batcher = None;
        Ok(Reply::OK)
    }

    /// The namespace of a database, which need not exist. Fails unless the token covers a part of it. Every
    /// token may select database 0, the main keyspace, whose name is empty.
    pub(super) async fn selectable(&self, database: &[u8]) -> Result<Arc<str>, Refusal> {
        let namespace = namespace_of(database)?;
        if !namespace.is_empty() {
            // The view is not needed. Opening it checks the token.
            self.caller().view(Consistency::Eventual).await?.namespace(&namespace).await?;
        }
        Ok(namespace)
    }

    /// Authenticates the client with a token. The error is the reply for the client.
    async fn log_in(&mut self, token: &[u8]) -> Result<(), Reply> {
        let text = String::from_utf8_lossy(token);
        match self.gateway.admit(Some(&text)).await {
            Ok(caller) => {
                self.caller = Some(caller);
                self.batcher = None;
                Ok(())
            }
            Err(failure) => Err(Reply::Error(format!("WRONGPASS {}", failure.message))),
        }
    }

    /// Runs `AUTH [user] token`.
    async fn auth(&mut self, arguments: &[Bytes]) -> Reply {
        // The user name is ignored.
        let ([token] | [_, token]) = arguments else { return Reply::error("syntax error") };
        if !self.gateway.needs_token() {
            return Reply::error("this node requires no token; connect without a password");
        }
        match self.log_in(token).await {
            Ok(()) => Reply::OK,
            Err(refusal) => refusal,
        }
    }

    /// Runs `HELLO [version [AUTH user token] [SETNAME name]]`. The version changes only if all else
    /// succeeds.
    async fn hello(&mut self, arguments: &[Bytes]) -> Reply {
        let (version, options) = match arguments {
            [] => (self.version, arguments),
            [number, options @ ..] => match &number[..] {
                b"2" => (Version::Resp2, options),
                b"3" => (Version::Resp3, options),
                text if integer(text).is_err() => {
                    return Reply::error("Protocol version is not an integer or out of range");
                }
                _ => return Reply::Error("NOPROTO unsupported protocol version".to_owned()),
            },
        };
        if let Err(refusal) = self.apply_hello_options(options).await {
            return refusal;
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

    /// Applies the options of HELLO in their order, until one fails. The error is the reply for the client.
    async fn apply_hello_options(&mut self, mut options: &[Bytes]) -> Result<(), Reply> {
        while let [option, after_option @ ..] = options {
            match after_option {
                [_user, token, later_options @ ..] if is(option, "AUTH") => {
                    // Unlike the command AUTH, this option is ignored on a node without tokens.
                    if self.gateway.needs_token() {
                        self.log_in(token).await?;
                    }
                    options = later_options;
                }
                [name, later_options @ ..] if is(option, "SETNAME") => {
                    self.set_name(name)?;
                    options = later_options;
                }
                _ => return Err(Reply::error(format!("Syntax error in HELLO option '{}'", shown(option)))),
            }
        }
        Ok(())
    }

    /// Names the connection. The error is the reply for the client.
    pub(super) fn set_name(&mut self, name: &[u8]) -> Result<(), Reply> {
        if !name.iter().all(u8::is_ascii_graphic) {
            return Err(Reply::error("Client names cannot contain spaces, newlines or special characters."));
        }
        self.name = Bytes::copy_from_slice(name);
        Ok(())
    }
}

/// Answers COMMAND and its subcommands.
fn command_reply(arguments: &[Bytes]) -> Reply {
    match arguments {
        [] => Reply::Array(COMMANDS.iter().map(describe_command).collect()),
        [subcommand] if is(subcommand, "COUNT") => Reply::count(COMMANDS.len()),
        [subcommand] if is(subcommand, "LIST") => {
            Reply::Array(COMMANDS.iter().map(|command| Reply::text(command.name)).collect())
        }
        [subcommand] if is(subcommand, "INFO") => command_reply(&[]),
        [_, names @ ..] if names.len() > COMMAND_INFO_NAMES_MAX => Reply::error("too many command names"),
        [subcommand, names @ ..] if is(subcommand, "INFO") => {
            Reply::Array(names.iter().map(|name| find(name).map_or(Reply::Null, describe_command)).collect())
        }
        // DOCS: the documentation of the commands is in the manual, not here.
        _ => Reply::Map(Vec::new()),
    }
}

/// The entry of one command in the reply to COMMAND: its name, arity, flags and key positions.
fn describe_command(command: &Command) -> Reply {
    let flag = match command.access {
        Access::Connection => "fast",
        Access::Script => "noscript",
        _ if command.writes() => "write",
        _ => "readonly",
    };
    let mut parts = vec![Reply::text(command.name), Reply::Integer(command.arity)];
    parts.push(Reply::Set(vec![Reply::Simple(flag.into())]));
    parts.extend(command.keys.map(Reply::Integer));
    // Four lists stay empty: the categories, tips, key specifications and subcommands.
    parts.extend(vec![Reply::Set(Vec::new()); 4]);
    Reply::Array(parts)
}

/// Answers CONFIG GET with the few settings that clients ask for. CONFIG SET changes nothing: it succeeds for
/// `notify-keyspace-events`, and fails for any other setting. `size` is the default report for a store
/// without a size bound.
fn config_reply(arguments: &[Bytes], size: SizeReport) -> Reply {
    let maxmemory = size.bytes_max.to_string();
    let settings = [
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("save", ""),
        // Both kinds of channels (K, E), for generic commands (g), strings ($) and expiries (x).
        ("notify-keyspace-events", "KEg$x"),
        // Any database can be selected, but monitors list as many as this setting says.
        ("databases", "16"),
        ("maxmemory", maxmemory.as_str()),
        ("maxmemory-policy", super::info::maxmemory_policy(size)),
    ];
    match arguments {
        [subcommand, patterns @ ..] if is(subcommand, "GET") => {
            let is_wanted = |name: &str| {
                patterns.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let found = settings.iter().filter(|(name, _)| is_wanted(name));
            Reply::Map(found.map(|(name, value)| (Reply::text(*name), Reply::text(*value))).collect())
        }
        // Programs switch notifications on before they subscribe. Here they are always on.
        [subcommand, name, _] if is(subcommand, "SET") && is(name, "NOTIFY-KEYSPACE-EVENTS") => Reply::OK,
        _ => Reply::error(format!(
            "Unknown option or number of arguments for CONFIG SET - '{}'",
            shown(&arguments[1])
        )),
    }
}
