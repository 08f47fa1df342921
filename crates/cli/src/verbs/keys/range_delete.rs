//! The two safeguards of a range delete, for `del` and `txn`. The drop of a namespace uses the second one.
//!
//! 1. Before a delete that takes every key, `confirm` asks the user. Where nobody can answer,
//!    `refuse_in_script` refuses an empty prefix or start.
//! 2. After the commit, `Undo::of` finds out whether the store still has the deleted entries. Once the store
//!    is closed, `Undo::report` prints the `pentad undo` command that brings them back.
//!
//! An undo needs the commit itself, and the state just before it. A store usually keeps both for a day. The
//! `Outlook` says whether this store does. A local directory is asked through its engine, and a server
//! through its status. A bucket never has an undo.
//!
//! Invariants: no store is open while a question waits. A failure to find the undo never fails the delete,
//! because a script would then repeat the delete.

use std::ffi::OsString;

use pentad_engine::{Sequence, Store};
use pentad_keyspace::{Address, Blocking, Consistency, ErrorKind, KeyRange, Outcome, Scan, escape_key, wait};

use crate::args::{Global, UNDO_RULE};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::session::{self, Access};
use crate::terminal;
use crate::terminal::output::{program, shell_key, shell_option, warn};
use crate::text::escape::escape;

/// Fails without a terminal, because the argument `what` is empty, which an unset variable may have caused. The
/// keys of the store do not count here, so that a script that works today also works tomorrow.
pub(super) fn refuse_in_script(what: &str) -> Result<()> {
    if terminal::can_ask() {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "an empty {what} can delete every key, so it needs --yes; nothing was changed"
    )))
}

/// On a terminal, asks before a delete that takes all keys of the keyspace, or of `table`. Fails if the user
/// declines. The callback `takes_all` decides in the open store whether the delete is such a delete.
pub(super) fn confirm(
    global: &Global,
    table: Option<&str>,
    takes_all: impl FnOnce(&Place) -> Result<bool>,
) -> Result<()> {
    if !terminal::can_ask() {
        return Ok(());
    }
    let prepared = session::open(global, Access::Read, |place| {
        let needs_question = takes_all(place)?;
        Ok(needs_question.then(|| question_for(place, table, global.namespace())))
    });
    let question = match prepared {
        Ok(Some(question)) => question,
        Ok(None) => return Ok(()),
        // There is nothing to lose. The verb itself reports the missing place, or creates it.
        Err(failure) if failure.is_missing() || matches!(failure, Failure::NoStore(_)) => return Ok(()),
        Err(failure) => return Err(failure),
    };
    if terminal::confirm(&question)? {
        Ok(())
    } else {
        Err(Failure::Unmet("nothing was deleted; --yes skips the question".to_owned()))
    }
}

fn question_for(place: &Place, table: Option<&str>, namespace: Option<&str>) -> String {
    let mut question = "delete every key".to_owned();
    if let Some(table) = table {
        question += &format!(" of the table {}", escape_key(table.as_bytes()));
    }
    if let Some(namespace) = namespace {
        question += &format!(" of the namespace {}", escape_key(namespace.as_bytes()));
    }
    question += &format!(" in {}?", escape(place.shown.as_bytes()));
    if !place.capabilities().history {
        question += " This cannot be undone.";
    }
    question
}

/// Whether there are keys with `prefix`, and `range` holds them all. That is so if it holds the first and the
/// last of them. Callers use this to decide `takes_all` for `confirm`.
pub(super) fn holds_all(place: &Place, range: &KeyRange, prefix: &[u8]) -> Result<bool> {
    let all_keys = KeyRange::prefix(prefix);
    for reverse in [false, true] {
        let scan = Scan { reverse, limit: 1, ..Scan::keys(all_keys.clone()) };
        let view = place.plain_view(&all_keys);
        let outermost_row = view.and_then(|view| Ok(Blocking(view.scan(scan)).next().transpose()?));
        match outermost_row {
            Ok(Some(row)) if range.holds(&row.key) => {}
            Ok(_) => return Ok(false),
            // The keys cannot be read, so only the bounds of the range decide.
            Err(failure) if failure.is_denied() || failure.is_damage() => return Ok(*range == all_keys),
            Err(failure) => return Err(failure),
        }
    }
    Ok(true)
}

/// The advice on how to undo a commit that has deleted ranges.
pub(super) struct Undo {
    /// The sequence of that commit.
    commit: u64,
    /// The `--prefix` for the undo command, if the token may not read all keys.
    prefix: Option<Vec<u8>>,
    /// An error means that the server could not be asked.
    outlook: Result<Outlook>,
}

/// How long the store keeps the deleted entries.
enum Outlook {
    /// The store keeps them for a day.
    Kept,
    /// The store may drop the entries before the day has passed, for this reason.
    Brief(String),
    /// The entries are still on disk, but the next compaction may drop them. Only a local directory reports
    /// this.
    Unprotected,
    /// The store has dropped them already.
    Gone,
    /// The store is in a bucket, which keeps no older commits.
    InBucket,
}

impl Undo {
    /// Examines the commit with the `outcome`, which has deleted `ranges`. Returns `None` if there is nothing
    /// to undo.
    pub(super) fn of(place: &Place, outcome: &Outcome, ranges: &[KeyRange]) -> Option<Self> {
        if outcome.deleted == 0 || ranges.is_empty() {
            return None;
        }
        let commit = outcome.sequence?;
        Some(match &place.store {
            Some(store) => {
                Self { commit, prefix: None, outlook: Ok(outlook_of_directory(store, Sequence(commit))) }
            }
            None if place.capabilities().history => Self::on_server(place, commit, ranges),
            None => Self { commit, prefix: None, outlook: Ok(Outlook::InBucket) },
        })
    }

    /// An undo reads the deleted entries, so this first finds out which keys the token may read: all keys, or
    /// at least those with the common prefix of the `ranges`.
    fn on_server(place: &Place, commit: u64, ranges: &[KeyRange]) -> Self {
        let mut prefix = None;
        let mut read_access = check_read_access(place, KeyRange::ALL);
        if read_access.as_ref().is_err_and(Failure::is_denied) {
            let common = common_prefix(ranges);
            read_access = check_read_access(place, KeyRange::prefix(&common));
            prefix = Some(common);
        }
        let outlook = read_access.and_then(|()| outlook_of_server(place, commit));
        Self { commit, prefix, outlook }
    }

    /// Prints the undo command and how long it will work, or the reason that there is no undo.
    pub(super) fn report(self, global: &Global, namespace: Option<&str>) -> Result<()> {
        // An undo reads the store as it was before the delete.
        let before = self.commit - 1;
        let line = self.command(global, namespace)?;
        warn(&match self.outlook {
            Ok(Outlook::Kept) => format!(
                "{UNDO_RULE}\npentad: to undo the delete while commit {before} is retained, run:\n  {line}"
            ),
            Ok(Outlook::Brief(reason)) => {
                format!("there is no lasting undo, because {reason}; to undo the delete now, run:\n  {line}")
            }
            Ok(Outlook::Unprotected) => format!(
                "there is no lasting undo, because the disk has less than 1 GiB free or the history has a \
                 limit; until the next compaction, you can run:\n  {line}"
            ),
            Ok(Outlook::Gone) => {
                format!("only a backup can undo the delete: commit {before} is no longer retained")
            }
            Ok(Outlook::InBucket) => {
                "only a backup can undo the delete: a bucket keeps no older commits".to_owned()
            }
            Err(failure) if failure.is_denied() => {
                format!("to undo the delete, run this with a token that may also read:\n  {line}")
            }
            Err(failure) => {
                format!(
                    "cannot tell whether commit {before} is retained ({failure}); to undo the delete, \
                     try:\n  {line}"
                )
            }
        });
        Ok(())
    }

    /// The command line of the undo. It names the files of credentials, but never a token itself.
    fn command(&self, global: &Global, namespace: Option<&str>) -> Result<String> {
        let place: OsString = match global.address()? {
            Address::Directory(path) => path.into(),
            Address::Cluster(endpoints) => format!("pentad://{}", endpoints.join(",")).into(),
            Address::Bucket(url) => url.into(),
        };
        let mut words = vec![program(), shell_option("--store", &place)];
        if let Some(name) = namespace {
            words.push(shell_option("--namespace", name.as_ref()));
        }
        if let Some(path) = &global.security.certs {
            words.push(shell_option("--certs", path.as_ref()));
        }
        if let Some(path) = &global.security.token_file {
            words.push(shell_option("--token-file", path.as_ref()));
        }
        words.push(format!("undo {}", self.commit));
        if let Some(prefix) = &self.prefix {
            words.push(format!("--prefix {}", shell_key(prefix)));
        }
        Ok(words.join(" "))
    }
}

/// Reads one key of `range`, which fails if the token may not read that range.
fn check_read_access(place: &Place, range: KeyRange) -> Result<()> {
    let scan = wait(place.scan(Scan { limit: 1, ..Scan::keys(range) }, Consistency::Linearizable));
    let first_row = scan.and_then(|(_, rows)| Blocking(rows).next().transpose());
    match first_row {
        Ok(_) => Ok(()),
        // The commit has dropped the namespace.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn outlook_of_directory(store: &Store, commit: Sequence) -> Outlook {
    if store.keeps_undo_of(commit) {
        // `undo_limit` describes a setting of the store that ends the undo early.
        return store.undo_limit().map_or(Outlook::Kept, Outlook::Brief);
    }
    // `oldest_on_disk` is the oldest commit whose state can be read. It is `None` only in a store without
    // commits. The undo needs the state of `commit - 1`.
    let has_state_before_commit = store.stats().oldest_on_disk < Some(commit);
    if has_state_before_commit { Outlook::Unprotected } else { Outlook::Gone }
}

fn outlook_of_server(place: &Place, commit: u64) -> Result<Outlook> {
    let status = match wait(place.status(place.consistency())) {
        // The commit has dropped the namespace of `place`, so the main keyspace is asked instead.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => {
            let main_keyspace = wait(place.find_namespace("", Consistency::Linearizable))?.ok_or(error)?;
            wait(main_keyspace.status(place.consistency()))?
        }
        status => status?,
    };
    // `oldest_view` is the oldest readable state, and `None` if the server does not report it.
    // `oldest_commit` is the oldest commit whose changes can be listed, and `None` if there is none.
    let lacks_state_before_commit = status.oldest_view.is_some_and(|oldest| oldest >= commit);
    let lacks_commit = status.oldest_commit.is_none_or(|oldest| oldest > commit);
    if lacks_state_before_commit || lacks_commit {
        return Ok(Outlook::Gone);
    }
    // `undo_limit` describes a setting of the server that ends the undo early. It is empty if there is none.
    Ok(match place.server_status()?.and_then(|status| status.undo_limit) {
        Some(limit) if limit.is_empty() => Outlook::Kept,
        Some(limit) => Outlook::Brief(limit),
        // The server has no files, and a bucket reads no older commits.
        None => Outlook::Gone,
    })
}

/// The longest prefix that all keys in all `ranges` share.
fn common_prefix(ranges: &[KeyRange]) -> Vec<u8> {
    let mut prefixes = ranges.iter().map(KeyRange::common_prefix);
    let mut common = prefixes.next().unwrap_or_default().to_vec();
    for prefix in prefixes {
        let shared_length = common.iter().zip(prefix).take_while(|(one, other)| one == other).count();
        common.truncate(shared_length);
    }
    common
}
