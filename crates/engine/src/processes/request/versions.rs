//! The greeting, which settles the version of the protocol on a connection.
//!
//! The greeting and its answer are the same in all versions. The member sends its version, and the leader
//! answers with the version that the connection uses. Each end refuses a peer below `VERSION_MIN`.
//!
//! The greeting does not name the release, so Pentad cannot tell 0.1.2 from 0.1.3.
//!
//! | protocol | release | as the leader | as a member |
//! | --- | --- | --- | --- |
//! | 6 | 0.2.0 | accepted | accepted |
//! | 5 | 0.1.2 and 0.1.3 | Our increments and our puts that keep a deadline fail with `Unsupported`, except in a transaction. | accepted |
//! | 1 to 4 | 0.1.1 and earlier builds | Our writes fail with `Locked`, and name the process, its version and the remedy. Reads go on. | Its writes fail with `Locked`, and name both protocols. Our leader warns with the remedy. |
//!
//! Invariant: a leader gets no operation that its version lacks.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::Connection;
use crate::env::{Peer, Stream, Uninherited};
use crate::error::{Error, ErrorKind, Result};
use crate::processes::follower::Follower;
use crate::write::job::Job;
use crate::write::wire::{Decode, Encode};

/// The newest version of the protocol. It adds the operations that keep a deadline.
pub(super) const VERSION: u64 = 6;
/// The version of 0.1.2 and 0.1.3.
const VERSION_MIN: u64 = 5;
/// Only a refusal uses this, to name the release of the other end.
const VERSION_OF_0_1_1: u64 = 4;

pub(in crate::processes) fn send_greeting(output: &mut impl Write, slot: Option<u64>) -> io::Result<()> {
    output.number(VERSION)?.option(slot, Encode::number)?.flush()
}

/// Whether `job` needs the newest version of the protocol.
pub(super) fn is_new(job: &Job) -> bool {
    job.batch().is_some_and(|batch| batch.contents.summary.keeps_deadlines)
}

impl Connection {
    /// Sends the greeting, and waits until the leader is ready. The outer error is that of the connection.
    /// The inner error refuses a leader with an unknown version of the protocol.
    pub(in crate::processes) fn greet(
        stream: Uninherited<Stream>,
        inode: Option<u64>,
        slot: Option<u64>,
        follower: &Arc<Follower>,
    ) -> io::Result<Result<Self>> {
        let mut connection = Self::new(Arc::new(stream), Some((Arc::clone(follower), inode)));
        send_greeting(&mut connection.output, slot)?;
        Ok(match connection.input.number()? {
            version @ VERSION_MIN..=VERSION => Ok(Self { version, ..connection }),
            older @ ..VERSION_MIN => Err(connection.refusal_of(older, &follower.dir)?),
            newer => {
                let text = format!(
                    "the leader of the store uses protocol {newer}, and this program protocol {VERSION}"
                );
                Err(Error::new(ErrorKind::Locked, text))
            }
        })
    }

    /// Reads the greeting, and returns the member's slot. The outer error is that of the connection. The inner
    /// error refuses an older member of the store in `dir`.
    pub(in crate::processes) fn receive_greeting(&mut self, dir: &Path) -> io::Result<Result<Option<u64>>> {
        let version = self.input.number()?;
        let slot = self.input.option(Decode::number)?;
        self.version = version.clamp(VERSION_MIN, VERSION);
        Ok(if version < VERSION_MIN { Err(self.refusal_of(version, dir)?) } else { Ok(slot) })
    }

    /// A newer member decides whether it can use this version. A member that is too old gives up, and names
    /// both versions in its error.
    pub(in crate::processes) fn answer_greeting(&mut self) -> io::Result<()> {
        self.output.number(self.version)?.flush()
    }

    /// The error that refuses the other end, which speaks the older `version` of the protocol.
    fn refusal_of(&self, version: u64, dir: &Path) -> io::Result<Error> {
        let release = if version == VERSION_OF_0_1_1 { "0.1.1" } else { "from before 0.1.1" };
        let text = format!(
            "{} runs Pentad {release} (protocol {version}), and cannot share {} with this version; stop that \
             process, or upgrade it to 0.1.3 or later",
            self.peer()?,
            dir.display()
        );
        Ok(Error::new(ErrorKind::Locked, text))
    }

    /// The error for those of `jobs` that the leader does not know; `None` if it knows all. An earlier leader
    /// may have applied a request that `is_repeated`.
    pub(super) fn refusal_of_jobs(&self, jobs: &[Job], is_repeated: bool) -> io::Result<Option<Error>> {
        if self.version == VERSION || !jobs.iter().any(is_new) {
            return Ok(None);
        }
        let cause = format!(
            "{} commits for this store, and runs Pentad 0.1.3 or 0.1.2, which cannot keep a deadline in an \
             increment or a put; upgrade that process, stop it, or use a transaction",
            self.peer()?
        );
        Ok(Some(if is_repeated {
            Error::new(ErrorKind::Poisoned, format!("the outcome is unknown: {cause}"))
        } else {
            Error::new(ErrorKind::Unsupported, format!("{cause}; nothing was written"))
        }))
    }

    fn peer(&self) -> io::Result<Peer> {
        Ok(Peer::of(self.input.get_ref().stream.get()?))
    }
}
