//! The safeguards of a range delete: a question before everything goes, and the command that undoes it.
//!
//! Invariants: no store is open while a question waits. A failure to find the undo never fails the delete, which a
//! script would then repeat.

use std::ffi::OsString;

use pentad_engine::{Sequence, Store};
use pentad_keyspace::{Address, Blocking, Consistency, ErrorKind, KeyRange, Outcome, Scan, escape_key, wait};

use crate::args::{Global, UNDO_RULE};
use crate::error::{Failure, Result};
use crate::output::{program, shell_key, shell_option, warn};
use crate::place::Place;
use crate::session::{self, Access};
use crate::terminal;
use crate::text::escape::escape;

/// On a terminal, asks before a delete that `takes_all` keys of the keyspace, or of `table`.
pub(super) fn confirm(
    global: &Global,
    table: Option<&str>,
    takes_all: impl FnOnce(&Place) -> Result<bool>,
) -> Result<()> {
    if !terminal::can_ask() {
        return Ok(());
    }
    let question = session::open(global, Access::Read, |place| {
        let mut question = "delete every key".to_owned();
        for (kind, name) in [("table", table), ("namespace", global.namespace())] {
            question.extend(name.map(|name| format!(" of the {kind} {}", escape_key(name.as_bytes()))));
        }
        question += &format!(" in {}?", escape(place.shown.as_bytes()));
        if !place.capabilities().history {
            question += " This cannot be undone.";
        }
        Ok(takes_all(place)?.then_some(question))
    });
    match question {
        Ok(Some(question)) if !terminal::confirm(&question)? => {
            Err(Failure::Unmet("nothing was deleted; --yes skips the question".to_owned()))
        }
        // There is nothing to lose. The verb itself reports the missing place, or creates it.
        Err(failure) if failure.is_missing() || matches!(failure, Failure::NoStore(_)) => Ok(()),
        other => other.map(drop),
    }
}

/// Whether `range` holds all present keys that begin with `start`. Only its bounds decide if the token may not look.
pub(super) fn holds_all(place: &Place, range: &KeyRange, start: &[u8]) -> Result<bool> {
    let all = KeyRange::prefix(start);
    for reverse in [false, true] {
        let rows = place.rows(Scan { reverse, limit: 1, ..Scan::keys(all.clone()) });
        match rows.and_then(|mut rows| Ok(rows.next().transpose()?)) {
            Ok(Some(row)) if range.holds(&row.key) => {}
            Ok(_) => return Ok(false),
            Err(failure) if failure.is_denied() || failure.is_damage() => return Ok(*range == all),
            Err(failure) => return Err(failure),
        }
    }
    Ok(true)
}

/// The way back from a commit that has deleted ranges.
pub(super) struct Undo {
    commit: u64,
    /// The keys that the undo must be limited to, for a token that cannot read all.
    prefix: Option<Vec<u8>>,
    /// An error means that the server did not say.
    outlook: Result<Outlook>,
}

/// Whether the store has the deleted entries.
enum Outlook {
    Kept,
    /// The store may drop the entries before the end of the day, for this reason.
    Brief(String),
    /// The next compaction may drop the entries.
    Unprotected,
    Gone,
    InBucket,
}

impl Undo {
    /// `None` if the commit has deleted no range.
    pub(super) fn of(place: &Place, outcome: &Outcome, ranges: &[KeyRange]) -> Option<Self> {
        if outcome.deleted == 0 || ranges.is_empty() {
            return None;
        }
        let commit = outcome.sequence?;
        let mut prefix = None;
        let outlook = match &place.store {
            Some(store) => Ok(outlook_of_directory(store, Sequence(commit))),
            None if place.capabilities().history => {
                let mut read = try_read(place, KeyRange::ALL);
                if read.as_ref().is_err_and(Failure::is_denied) {
                    let common = common_prefix(ranges);
                    read = try_read(place, KeyRange::prefix(&common));
                    prefix = Some(common);
                }
                read.and_then(|()| outlook_of_server(place, commit))
            }
            None => Ok(Outlook::InBucket),
        };
        Some(Self { commit, prefix, outlook })
    }

    /// Prints the command with its rule, or the reason that there is none.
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
                "there is no lasting undo, because the disk has less than 1 GiB free or the history has a limit; \
                 until the next compaction, you can run:\n  {line}"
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
                    "cannot tell whether commit {before} is retained ({failure}); to undo the delete, try:\n  {line}"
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
        words.extend(namespace.map(|name| shell_option("--namespace", name.as_ref())));
        words.extend(global.security.certs.as_ref().map(|path| shell_option("--certs", path.as_ref())));
        words.extend(
            global.security.token_file.as_ref().map(|path| shell_option("--token-file", path.as_ref())),
        );
        words.push(format!("undo {}", self.commit));
        words.extend(self.prefix.as_ref().map(|prefix| format!("--prefix {}", shell_key(prefix))));
        Ok(words.join(" "))
    }
}

/// Fails if the token may not read the range.
fn try_read(place: &Place, range: KeyRange) -> Result<()> {
    let rows = wait(place.scan(Scan { limit: 1, ..Scan::keys(range) }, Consistency::Linearizable));
    match rows.and_then(|(_, rows)| Blocking(rows).next().transpose()) {
        // The commit has dropped the namespace.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(()),
        read => Ok(read.map(drop)?),
    }
}

fn outlook_of_directory(store: &Store, commit: Sequence) -> Outlook {
    if store.keeps_undo_of(commit) {
        store.undo_limit().map_or(Outlook::Kept, Outlook::Brief)
    } else if store.stats().oldest_on_disk < Some(commit) {
        Outlook::Unprotected
    } else {
        Outlook::Gone
    }
}

fn outlook_of_server(place: &Place, commit: u64) -> Result<Outlook> {
    let status = match wait(place.status(place.consistency())) {
        // The commit has dropped the namespace through which the server could be asked.
        Err(error) if error.kind() == ErrorKind::KeyNotFound => {
            let main = wait(place.namespace("", false))?.ok_or(error)?;
            wait(main.status(place.consistency()))?
        }
        status => status?,
    };
    let is_gone =
        status.oldest_view >= Some(commit) || status.oldest_commit.is_none_or(|oldest| oldest > commit);
    if is_gone {
        return Ok(Outlook::Gone);
    }
    Ok(match place.server_status()?.and_then(|status| status.undo_limit) {
        Some(limit) if limit.is_empty() => Outlook::Kept,
        Some(limit) => Outlook::Brief(limit),
        None => Outlook::Brief("this server is too old to promise one".to_owned()),
    })
}

fn common_prefix(ranges: &[KeyRange]) -> Vec<u8> {
    let mut prefixes = ranges.iter().map(KeyRange::common_prefix);
    let mut common = prefixes.next().unwrap_or_default().to_vec();
    for prefix in prefixes {
        let shared = common.iter().zip(prefix).take_while(|(one, other)| one == other).count();
        common.truncate(shared);
    }
    common
}
