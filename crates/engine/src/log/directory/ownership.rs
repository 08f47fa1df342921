//! Admits only one writer where locks do not work, as in a folder that a host shares with a container.
//!
//! The last writer to open the store owns it. Each writer has a [`TakeoverGuard`]: a check that runs around
//! its writes, and fails once another writer has taken over. A guard checks nothing until it is *armed* with
//! one of the two tests below. An open for writing calls [`take`] before it reads the log, and [`confirm`]
//! before and after it makes the log writable.
//!
//! The *token* in the file `writer` names the owner. The *takeover word* lies in `head`, the small file that
//! all processes map.
//!
//! | the writer's file system | at its open | its guard |
//! | --- | --- | --- |
//! | not known to be local | writes its token, changes the word | reads the token past the page cache |
//! | local | clears and removes the file `writer` | loads the takeover word from its map |
//!
//! The code calls the first kind of writer *remote*. A remote writer is stopped by any change of its token,
//! and a local writer by a change of the word. A local writer has no token, so the file `writer` exists only
//! if the last writer was remote.
//!
//! If the previous writer used another mount, the open waits for a write that is under way, and for cached
//! attributes to expire. A writer that stalls for longer between its check and its write can still do harm.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::env::{
    Access, Disk, Environment, File, SHARED_FOLDER_ADVICE, TakeoverGuard, remote_mount_id, uninterrupted,
};
use crate::error::{Error, ErrorKind, Result, is_full};
use crate::format::names;
use crate::log::head::{HeadFile, Word};

/// How long an open waits after it has taken over from another mount. FUSE and virtiofs cache names and
/// lengths for a second.
const TAKEOVER_WAIT: Duration = Duration::from_millis(1200);
/// On a full disk, the reserve gives up this much space for the token.
const TOKEN_SPACE_BYTES: u64 = 16 << 10;

/// The contents of the file `writer`.
#[derive(Default, PartialEq, Eq)]
struct Token {
    /// The id of the writer's mount.
    mount: [u8; 8],
    /// Identifies one open. The guard compares only this field.
    random: [u8; 8],
}

impl Token {
    fn write_to(&self, file: &dyn File) -> io::Result<()> {
        write_durably(file, [self.mount, self.random].as_flattened(), 0)
    }
}

fn taken_over() -> io::Error {
    io::Error::other(format!(
        "another writer has opened the store through a shared folder, which passes no locks; {SHARED_FOLDER_ADVICE}"
    ))
}

/// The warning for a store whose file system is not known to be local.
pub(crate) fn warning(dir: &Path) -> String {
    format!(
        "{} is in a shared folder or on a network file system. A writer there stops when another one opens the store \
         from the other side, but a race between them can still damage it. Use it from one side at a time, or \
         {SHARED_FOLDER_ADVICE}",
        dir.display()
    )
}

/// Whether the last writer has used a file system that is not known to be local.
fn has_token(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    #[cfg(unix)]
    if disk.descriptor(dir).is_none() {
        return Ok(false);
    }
    let path = dir.join(names::WRITER);
    let kind = uninterrupted(|| disk.kind(&path)).map_err(|e| Error::io("inspect", &path, &e))?;
    Ok(kind.is_some())
}

/// Whether both this process and the last writer use a local file system.
pub(crate) fn is_local(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    let mount = remote_mount_id(disk, dir).map_err(|e| Error::io("inspect", dir, &e))?;
    Ok(mount.is_none() && !has_token(disk, dir)?)
}

/// Stops any writer on another mount. The caller has the lock, and has not read the log yet.
/// Arms the guard unless the file system is local.
pub(crate) fn take(environment: &Environment, dir: &Path, guard: &TakeoverGuard) -> Result<()> {
    let disk = &*environment.disk;
    let path = dir.join(names::WRITER);
    let taken = match remote_mount_id(disk, dir).map_err(|e| Error::io("inspect", dir, &e))? {
        Some(mount) => take_as_remote_writer(environment, dir, mount, guard),
        None if has_token(disk, dir)? => take_as_local_writer(environment, &path),
        None => Ok(()),
    };
    taken.map_err(|e| Error::io("write", &path, &e))
}

/// Writes the token, with space from the reserve if the disk is full.
fn take_as_remote_writer(
    environment: &Environment,
    dir: &Path,
    mount: u64,
    guard: &TakeoverGuard,
) -> io::Result<()> {
    let written = write_token(environment, dir, mount, guard);
    if written.as_ref().is_err_and(is_full) {
        let has_made_space = shorten_reserve(&*environment.disk, dir).is_ok();
        if has_made_space {
            return write_token(environment, dir, mount, guard);
        }
    }
    written
}

/// Stops the owner of the token at `path`.
fn take_as_local_writer(environment: &Environment, path: &Path) -> io::Result<()> {
    let disk = &*environment.disk;
    // The owner has the file open, and would not notice its removal alone. So the file is emptied first.
    disk.open(path, Access::Write)?.set_length(0)?;
    disk.remove_file(path)?;
    environment.clock.sleep(TAKEOVER_WAIT);
    Ok(())
}

/// Writes a new token, and arms the guard with it. The lock has already excluded writers on the same mount,
/// so only a change of the mount needs a takeover.
fn write_token(environment: &Environment, dir: &Path, mount: u64, guard: &TakeoverGuard) -> io::Result<()> {
    let disk = &*environment.disk;
    let mut random = [0; 8];
    environment.random.fill(&mut random)?;
    let path = dir.join(names::WRITER);
    let file = match disk.open(&path, Access::CreateNew) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => disk.open(&path, Access::Write)?,
        file => file?,
    };
    let previous = read_token(&*file)?;
    if previous.mount != mount.to_le_bytes() {
        // The token gets its mount only at the end, so the next open repeats an interrupted takeover.
        Token { mount: [0; 8], random }.write_to(&*file)?;
        let has_head = change_takeover_word(disk, dir, random)?;
        let has_had_writer = has_head || previous != Token::default();
        if has_had_writer {
            environment.clock.sleep(TAKEOVER_WAIT);
        }
        // A third writer may have taken over meanwhile.
        check_token(&*file, random)?;
    }
    Token { mount: mount.to_le_bytes(), random }.write_to(&*file)?;
    guard.arm(move || check_token(&*file, random));
    Ok(())
}

/// Stops a writer on a local file system, whose guard watches this word. Returns `false` if the store has no
/// head file.
fn change_takeover_word(disk: &dyn Disk, dir: &Path, random: [u8; 8]) -> io::Result<bool> {
    const WORD_BYTES: u64 = 8;
    let head = match disk.open(&dir.join(names::HEAD), Access::Write) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    write_durably(&*head, &random, WORD_BYTES * Word::Takeover as u64)?;
    Ok(true)
}

/// Fails unless the token in `file` still has the random bytes of this writer.
fn check_token(file: &dyn File, own_random: [u8; 8]) -> io::Result<()> {
    if read_token(file)?.random == own_random { Ok(()) } else { Err(taken_over()) }
}

/// Makes room for the token on a full disk. The store fills its reserve again when it can.
fn shorten_reserve(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let reserve = disk.open(&dir.join(names::RESERVE), Access::Write)?;
    reserve.set_length(reserve.length()?.saturating_sub(TOKEN_SPACE_BYTES))
}

/// Reads the token past the page cache. An empty file yields the default token.
fn read_token(file: &dyn File) -> io::Result<Token> {
    let mut fields = [[0; 8]; 2];
    file.drop_cached_pages()?;
    match file.read_full_at(fields.as_flattened_mut(), 0) {
        // Some file systems cannot read an open file that the other side has removed.
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle) => {
            Ok(Token::default())
        }
        Err(e) => Err(e),
        Ok(_) => {
            let [mount, random] = fields;
            Ok(Token { mount, random })
        }
    }
}

fn write_durably(file: &dyn File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)?;
    file.sync_whole()
}

/// Fails if another writer has come since [`take`].
///
/// `take` has armed the guard of a remote writer, so that guard decides. A local writer needs the map of the
/// head file for its guard, and gets that map only after the log is writable. So its first call passes no
/// `head` and only looks for a token, and its second call also arms the guard. Without a head file, that
/// guard stays unarmed.
pub(crate) fn confirm(
    disk: &dyn Disk,
    dir: &Path,
    guard: &TakeoverGuard,
    head: Option<&Arc<HeadFile>>,
) -> Result<()> {
    let refusal = |e| Error::io("open", dir, &e).with_kind(ErrorKind::Locked);
    if guard.is_armed() {
        return guard.check().map_err(refusal);
    }
    if let Some(head) = head.cloned() {
        let word_at_open = head.load(Word::Takeover);
        let check_word =
            move || if head.load(Word::Takeover) == word_at_open { Ok(()) } else { Err(taken_over()) };
        guard.arm(check_word);
    }
    // The guard misses a change of the word that came before it was armed. But the other writer creates its
    // token before it changes the word, so this test finds that writer.
    if has_token(disk, dir)? { Err(refusal(taken_over())) } else { Ok(()) }
}
