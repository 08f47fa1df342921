//! Commands about the connection and the server, not about keys.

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
use crate::pubsub::SubscriptionKind;
use crate::refusal::{Outcome, Refusal, text_of};
use crate::reply::{Reply, Version};

/// The most names in COMMAND INFO, whose reply is fifty times as large as its request.
const DESCRIBED_MAX: usize = 1_024;

impl Session {
    /// Executes a command. Subscriptions have a reply for each channel.
    pub(super) async fn connection_command(&mut self, invocation: &Invocation) -> Vec<Reply> {
        let arguments = &invocation.arguments[..];
        let name = invocation.command.name;
        let outcome = match name {
            "subscribe" | "psubscribe" => {
                let kind =
                    if name == "psubscribe" { SubscriptionKind::Pattern } else { SubscriptionKind::Channel };
                let replies = self.subscribe(arguments, kind).await;
                return replies.unwrap_or_else(|error| vec![Reply::Error(text_of(&error))]);
            }
            "unsubscribe" => return self.unsubscribe(arguments, SubscriptionKind::Channel),
            "punsubscribe" => return self.unsubscribe(arguments, SubscriptionKind::Pattern),
            "publish" => match self.message(invocation) {
                Ok(message) => return self.publish(vec![message]).await,
                Err(refusal) => Err(refusal),
            },
            "pubsub" => self.describe_channels(&arguments[0], &arguments[1..]).await,
            "ping" if self.only_listens() && arguments.len() < 2 => {
                Ok(Reply::Array(vec![Reply::text("pong"), Reply::Bulk(arguments.concat().into())]))
            }
            "hello" => Ok(self.hello(arguments).await),
            "auth" => Ok(self.auth(arguments).await),
            "select" => self.select(&arguments[0]).await,
            "multi" => self.begin(),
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
                let shared = Arc::clone(&self.shared);
                let mailbox = Arc::clone(&self.mailbox);
                *self = Self::new(shared, self.gateway.clone(), mailbox).await;
                Ok(Reply::Simple("RESET".into()))
            }
            "client" => self.client(arguments),
            "command" => Ok(command(arguments)),
            "config" => Ok(config(arguments, self.caller().size().unwrap_or_default())),
            "info" => self.info(arguments).await,
            _ => perform_stateless(invocation),
        };
        vec![outcome.unwrap_or_else(Reply::from)]
    }

    async fn select(&mut self, database: &[u8]) -> Outcome {
        self.namespace = self.selectable(database).await?;
        self.batcher = None;
        Ok(Reply::OK)
    }

    /// The namespace of a database, if the token covers a part of it. The namespace need not exist.
    pub(super) async fn selectable(&self, database: &[u8]) -> Result<Arc<str>, Refusal> {
        let namespace = namespace_of(database)?;
        if !namespace.is_empty() {
            self.caller().view(Consistency::Eventual).await?.namespace(&namespace).await?;
        }
        Ok(namespace)
    }

    /// Authenticates the client with a token.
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
                other if integer(other).is_err() => {
                    return Reply::error("Protocol version is not an integer or out of range");
                }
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
                    if let Err(refusal) = self.set_name(name) {
                        return refusal;
                    }
                    rest
                }
                _ => return Reply::error(format!("Syntax error in HELLO option '{}'", shown(option))),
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

    pub(super) fn set_name(&mut self, name: &[u8]) -> Result<(), Reply> {
        if !name.iter().all(u8::is_ascii_graphic) {
            return Err(Reply::error("Client names cannot contain spaces, newlines or special characters."));
        }
        self.name = Bytes::copy_from_slice(name);
        Ok(())
    }
}

/// Answers COMMAND and its subcommands.
fn command(arguments: &[Bytes]) -> Reply {
    match arguments {
        [] => Reply::Array(COMMANDS.iter().map(description).collect()),
        [verb] if is(verb, "COUNT") => Reply::count(COMMANDS.len()),
        [verb] if is(verb, "LIST") => {
            Reply::Array(COMMANDS.iter().map(|command| Reply::text(command.name)).collect())
        }
        [verb] if is(verb, "INFO") => command(&[]),
        [_, names @ ..] if names.len() > DESCRIBED_MAX => Reply::error("too many command names"),
        [verb, names @ ..] if is(verb, "INFO") => {
            Reply::Array(names.iter().map(|name| find(name).map_or(Reply::Null, description)).collect())
        }
        // DOCS: the documentation of the commands is in the manual, not here.
        _ => Reply::Map(Vec::new()),
    }
}

fn description(command: &Command) -> Reply {
    let flag = match command.access {
        Access::Connection => "fast",
        Access::Script => "noscript",
        _ if command.writes() => "write",
        _ => "readonly",
    };
    let mut parts = vec![Reply::text(command.name), Reply::Integer(command.arity)];
    parts.push(Reply::Set(vec![Reply::Simple(flag.into())]));
    parts.extend(command.keys.map(Reply::Integer));
    // The categories, tips, key specifications and subcommands.
    parts.extend(vec![Reply::Set(Vec::new()); 4]);
    Reply::Array(parts)
}

/// The settings that clients ask for. Any database can be selected, but monitors list as many as `databases` says.
fn config(arguments: &[Bytes], size: SizeReport) -> Reply {
    let maxmemory = size.bytes_max.to_string();
    let settings = [
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("save", ""),
        ("notify-keyspace-events", "KEg$x"),
        ("databases", "16"),
        ("maxmemory", maxmemory.as_str()),
        ("maxmemory-policy", super::info::maxmemory_policy(size)),
    ];
    match arguments {
        [verb, names @ ..] if is(verb, "GET") => {
            let is_wanted = |name: &str| {
                names
                    .iter()
                    .any(|pattern| crate::pattern::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let found = settings.iter().filter(|(name, _)| is_wanted(name));
            Reply::Map(found.map(|(name, value)| (Reply::text(*name), Reply::text(*value))).collect())
        }
        // Programs switch notifications on before they subscribe. Here they are always on.
        [verb, name, _] if is(verb, "SET") && is(name, "NOTIFY-KEYSPACE-EVENTS") => Reply::OK,
        _ => Reply::error(format!(
            "Unknown option or number of arguments for CONFIG SET - '{}'",
            shown(&arguments[1])
        )),
    }
}
