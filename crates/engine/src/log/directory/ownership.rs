//! Admits one writer where locks do not, as in a folder that a host shares with a container.
//!
//! The last writer to open the store owns it, and the [`Fence`] of the earlier one stops it.
//!
//! | the writer's file system | at its open | around each write |
//! | --- | --- | --- |
//! | not known to be local | puts a token into the file `writer`, and changes a word of the head | reads the token past the page cache |
//! | local | clears and removes that file | loads that word from its map |
//!
//! After a change of the mount, the open waits for a write that is under way, and for cached attributes to expire.
//! A writer that stalls for longer between its check and its write can still do harm.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::env::{
    Access, Disk, Environment, Fence, File, SHARED_FOLDER_ADVICE, remote_mount_id, uninterrupted,
};
use crate::error::{Error, ErrorKind, Result, is_full};
use crate::format::names;
use crate::log::head::{Head, Word};

/// FUSE and virtiofs cache names and lengths for a second.
const GRACE: Duration = Duration::from_millis(1200);

/// The contents of the file `writer`.
#[derive(Default, PartialEq, Eq)]
struct Token {
    /// The id of the writer's mount.
    mount: [u8; 8],
    random: [u8; 8],
}

impl Token {
    fn write_to(&self, file: &dyn File) -> io::Result<()> {
        overwrite(file, [self.mount, self.random].as_flattened(), 0)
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
/// Arms the fence unless the file system is local.
pub(crate) fn take(environment: &Environment, dir: &Path, fence: &Fence) -> Result<()> {
    let disk = &*environment.disk;
    let path = dir.join(names::WRITER);
    let taken = match remote_mount_id(disk, dir).map_err(|e| Error::io("inspect", dir, &e))? {
        Some(mount) => match write_token(environment, dir, mount, fence) {
            Err(e) if is_full(&e) && shorten_reserve(disk, dir).is_ok() => {
                write_token(environment, dir, mount, fence)
            }
            written => written,
        },
        None if has_token(disk, dir)? => remove_token(disk, &path).map(|()| environment.clock.sleep(GRACE)),
        None => Ok(()),
    };
    taken.map_err(|e| Error::io("write", &path, &e))
}

fn write_token(environment: &Environment, dir: &Path, mount: u64, fence: &Fence) -> io::Result<()> {
    let disk = &*environment.disk;
    let mut random = [0; 8];
    environment.random.fill(&mut random)?;
    let path = dir.join(names::WRITER);
    let file = match disk.open(&path, Access::CreateNew) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => disk.open(&path, Access::Write)?,
        file => file?,
    };
    let check =
        move |file: &dyn File| if read_token(file)?.random == random { Ok(()) } else { Err(taken_over()) };
    let previous = read_token(&*file)?;
    if previous.mount != mount.to_le_bytes() {
        // The mount comes last, so the next open repeats an interrupted takeover.
        Token { mount: [0; 8], random }.write_to(&*file)?;
        let has_had_writer = match disk.open(&dir.join(names::HEAD), Access::Write) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => previous != Token::default(),
            head => {
                overwrite(&*head?, &random, 8 * Word::Takeover as u64)?;
                true
            }
        };
        if has_had_writer {
            environment.clock.sleep(GRACE);
        }
        check(&*file)?;
    }
    Token { mount: mount.to_le_bytes(), random }.write_to(&*file)?;
    fence.arm(move || check(&*file));
    Ok(())
}

/// Makes room for the token on a full disk. The store fills its reserve again when it can.
fn shorten_reserve(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let reserve = disk.open(&dir.join(names::RESERVE), Access::Write)?;
    reserve.set_length(reserve.length()?.saturating_sub(16 << 10))
}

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

/// The owner of the token has the file open, and would not notice its removal alone.
fn remove_token(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.open(path, Access::Write)?.set_length(0)?;
    disk.remove_file(path)
}

fn overwrite(file: &dyn File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)?;
    file.sync_whole()
}

/// Fails if another writer has come since [`take`]. With a head, this arms the fence on a local file system.
pub(crate) fn confirm(disk: &dyn Disk, dir: &Path, fence: &Fence, head: Option<&Arc<Head>>) -> Result<()> {
    let refusal = |e| Error::io("open", dir, &e).with_kind(ErrorKind::Locked);
    if fence.is_armed() {
        return fence.check().map_err(refusal);
    }
    if let Some(head) = head.cloned() {
        let word = head.load(Word::Takeover);
        fence.arm(move || if head.load(Word::Takeover) == word { Ok(()) } else { Err(taken_over()) });
    }
    // The other writer creates its file before it changes the word.
    if has_token(disk, dir)? { Err(refusal(taken_over())) } else { Ok(()) }
}
