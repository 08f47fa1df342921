//! The command CLIENT, which names, describes and closes connections.
//!
//! The server keeps an `Account` for each connection on any port of this node, whatever its protocol. The
//! `Activity` of the account describes the connection for operators. `CLIENT LIST` and `CLIENT KILL` fetch
//! all accounts, which needs the scope `admin`. They drop the accounts that fail a filter, and then print or
//! close the remaining accounts.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use pentad_server::accounts::{Account, Activity};

use super::Session;
use crate::arguments::{integer, is, shown};
use crate::databases::database_of;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::{Reply, Version};

/// The list and the log show this much of a client's name.
const NAME_BYTES_MAX: usize = 256;
/// The most arguments of LIST and KILL. Each is compared with every connection.
const ARGUMENTS_MAX: usize = 1_024;

impl Session {
    /// Runs CLIENT. The subcommand is known to exist and to have a valid number of arguments.
    pub(super) fn client(&mut self, arguments: &[Bytes]) -> Outcome {
        if arguments.len() > ARGUMENTS_MAX {
            return wrong("syntax error");
        }
        Ok(match arguments {
            [subcommand] if is(subcommand, "ID") => Reply::count(self.id),
            [subcommand] if is(subcommand, "GETNAME") => {
                if self.name.is_empty() {
                    Reply::Null
                } else {
                    Reply::Bulk(self.name.clone())
                }
            }
            [subcommand, name] if is(subcommand, "SETNAME") => match self.set_name(name) {
                Ok(()) => Reply::OK,
                Err(refusal) => refusal,
            },
            [subcommand] if is(subcommand, "INFO") => {
                self.update_account();
                let version = if self.version == Version::Resp3 { 3 } else { 2 };
                Reply::Verbatim(format!("{} resp={version}\n", describe(self.gateway.account())))
            }
            [subcommand, options @ ..] if is(subcommand, "LIST") => self.list_clients(options)?,
            // The short form `CLIENT KILL address` may also close the caller's own connection.
            [subcommand, address] if is(subcommand, "KILL") => {
                match self.kill_clients(&["ADDR".into(), address.clone(), "SKIPME".into(), "NO".into()])? {
                    0 => Reply::error("No such client"),
                    _ => Reply::OK,
                }
            }
            [subcommand, filters @ ..] if is(subcommand, "KILL") => Reply::count(self.kill_clients(filters)?),
            // SETINFO: the names and versions of client libraries are ignored.
            _ => Reply::OK,
        })
    }

    /// Copies the state of the session to its account, where operators see it.
    pub(super) fn update_account(&self) {
        let mut activity = self.gateway.account().activity();
        let shown_name = &self.name[..self.name.len().min(NAME_BYTES_MAX)];
        activity.name = String::from_utf8_lossy(shown_name).into_owned();
        activity.database = one_word(database_of(&self.namespace));
        activity.subscriptions = self.subscriptions.len();
    }

    /// Runs `CLIENT LIST [TYPE type | ID id...]`.
    fn list_clients(&self, options: &[Bytes]) -> Outcome {
        let mut accounts = self.caller().connections()?;
        match options {
            [] => {}
            [name, value] if is(name, "TYPE") => apply_filter(&mut accounts, name, value)?,
            [name, ids @ ..] if is(name, "ID") && !ids.is_empty() => {
                let ids = ids.iter().map(|id| integer(id)).collect::<Result<Vec<_>, _>>()?;
                accounts.retain(|account| ids.contains(&account.id().cast_signed()));
            }
            _ => return wrong("syntax error"),
        }
        Ok(Reply::Verbatim(accounts.iter().map(|account| describe(account) + "\n").collect()))
    }

    /// Closes the connections that pass all filters, except those of other nodes. Returns their number.
    fn kill_clients(&mut self, filters: &[Bytes]) -> Result<usize, Refusal> {
        let mut accounts = self.caller().connections()?;
        // The caller's own connection stays open, unless SKIPME is NO.
        let mut spared = Some(self.id);
        for pair in filters.chunks(2) {
            match pair {
                [name, value] if is(name, "SKIPME") && is(value, "YES") => spared = Some(self.id),
                [name, value] if is(name, "SKIPME") && is(value, "NO") => spared = None,
                [name, value] => apply_filter(&mut accounts, name, value)?,
                _ => return wrong("syntax error"),
            }
        }
        let is_node = |account: &Account| account.activity().protocol == Account::PEER;
        accounts.retain(|account| Some(account.id()) != spared && !is_node(account));
        for account in &accounts {
            if account.id() == self.id {
                // The caller's own connection ends only after its reply.
                self.has_ended = true;
            } else {
                account.close();
            }
        }
        if !accounts.is_empty() {
            tracing::info!(
                count = accounts.len(),
                token = self.caller().id(),
                "CLIENT KILL has closed connections"
            );
        }
        Ok(accounts.len())
    }
}

/// Keeps the connections that pass one filter of LIST or KILL, such as `TYPE pubsub`.
fn apply_filter(accounts: &mut Vec<Arc<Account>>, name: &[u8], value: &[u8]) -> Result<(), Refusal> {
    match &name.to_ascii_uppercase()[..] {
        b"ID" => {
            let Ok(id @ 1..) = integer(value) else { return wrong("client-id should be greater than 0") };
            accounts.retain(|account| account.id() == id.cast_unsigned());
        }
        b"ADDR" => accounts.retain(|account| address_text(account.peer()).as_bytes() == value),
        b"LADDR" => accounts.retain(|account| address_text(account.local()).as_bytes() == value),
        b"USER" => accounts.retain(|account| user_name(&account.activity()).as_bytes() == value),
        b"MAXAGE" => {
            // As in Redis, the filter selects the connections that have reached this age.
            let seconds = integer(value)?;
            accounts.retain(|account| account.activity().opened.elapsed().as_secs().cast_signed() >= seconds);
        }
        b"TYPE" => {
            let wanted_flag = match &value.to_ascii_uppercase()[..] {
                b"NORMAL" => 'N',
                b"PUBSUB" => 'P',
                b"REPLICA" | b"SLAVE" => 'S',
                // No connection has this flag, so the filter selects none.
                b"MASTER" => 'M',
                _ => return wrong(format!("Unknown client type '{}'", shown(value))),
            };
            accounts.retain(|account| type_flag(&account.activity()) == wanted_flag);
        }
        _ => return wrong("syntax error"),
    }
    Ok(())
}

/// The line of one connection in `CLIENT LIST`, without its line break.
fn describe(account: &Account) -> String {
    let activity = account.activity().clone();
    let fields = [
        ("id", account.id().to_string()),
        ("addr", address_text(account.peer())),
        ("laddr", address_text(account.local())),
        ("name", activity.name.clone()),
        ("age", activity.opened.elapsed().as_secs().to_string()),
        ("idle", activity.last_call_ended.elapsed().as_secs().to_string()),
        ("flags", type_flag(&activity).to_string()),
        ("db", activity.database.clone()),
        ("sub", activity.subscriptions.to_string()),
        ("tot-mem", account.held_bytes().to_string()),
        ("tot-net-in", account.received_bytes().to_string()),
        ("tot-net-out", account.sent_bytes().to_string()),
        ("tot-cmds", activity.calls.to_string()),
        ("slow-cmds", activity.slow_calls.to_string()),
        ("locks", activity.lock_ages().count().to_string()),
        ("lock-age", activity.lock_ages().max().unwrap_or_default().as_secs().to_string()),
        ("cmd", one_word(&activity.last_call)),
        ("user", user_name(&activity)),
        ("protocol", activity.protocol.to_owned()),
    ];
    fields.map(|(name, value)| format!("{name}={value}")).join(" ")
}

/// The flag of Redis for the type of a connection: `S` (replica) for another node, `P` for a subscriber, and
/// `N` for a normal client.
fn type_flag(activity: &Activity) -> char {
    match activity {
        Activity { protocol: Account::PEER, .. } => 'S',
        Activity { subscriptions: 1.., .. } => 'P',
        _ => 'N',
    }
}

/// The id of the connection's token. It is `default` for full access, and empty before authentication.
fn user_name(activity: &Activity) -> String {
    match activity.user.as_deref() {
        Some("") => "default".to_owned(),
        user => one_word(user.unwrap_or_default()),
    }
}

fn address_text(address: Option<SocketAddr>) -> String {
    address.map(|address| address.to_string()).unwrap_or_default()
}

/// Replaces whitespace and control characters, so that a text cannot end its field or its line.
fn one_word(text: &str) -> String {
    text.replace(|character: char| character.is_whitespace() || character.is_control(), "_")
}
