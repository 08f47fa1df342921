//! The arguments of `copy`, and the settings for its two sides, the source and the target.
//!
//! A `Session` describes how to open one store: its address, certificates, token and encryption key. Each
//! side begins with the global options. Its own options, `--from-…` or `--to-…`, then override them.

use std::path::{Path, PathBuf};

use clap::Args;
use pentad_client::Security;
use pentad_keyspace::Address;

use super::alignment::AlignmentArgs;
use super::{Global, KeyFile, Selection, unused_key};
use crate::error::{Failure, Result};
use crate::session::Session;

pub(super) const COPY_AFTER_HELP: &str = "\
FROM and TO are a directory, pentad://HOST:PORT,HOST:PORT or s3://BUCKET/PREFIX. A missing directory or prefix is created.
  pentad copy orders pentad://10.0.0.1:7420,10.0.0.2:7420

Copies the store as of one commit, so stop its writers first: keys, values, deadlines, entries stored by hash only, and
all namespaces. --namespace copies one. Sequences, history, the write order and tokens are not copied. The source is not
changed. At the end the command counts the entries of the target; if the count is wrong, the exit code is 3.

--at copies an older commit, also into the source itself. Unlike `undo`, that replaces later values. A namespace that
was dropped since comes back only if --namespace names it.
  pentad copy orders orders --at 1041 --prefix user: --no-namespaces --force

After a failure or Ctrl-C the target is incomplete. Repeat the command with --force. That deletes nothing, so begin with
an empty target if keys were deleted from the source since.

If two buckets need different credentials, copy through a directory. Allow 8 bytes of memory for each entry, or 32 if the
source is a directory. Long values are streamed, except remote entries without a key that a newer key hides.

--certs and the token apply to both clusters. A cluster with --from-certs or --to-certs gets only its own token.
--encryption-key-file applies to each side that is a bucket. This encrypts a plain bucket:
  pentad copy s3://bucket/plain s3://bucket/encrypted --to-encryption-key-file orders.key

With --json, one object: {\"copied\", \"prehashed\" (those stored by hash only), \"bytes\", \"namespaces\", \"sequence\"
(of the source), \"target_entries\", \"seconds\"}.";

/// Arguments of `copy`.
#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// The address of the source
    from: PathBuf,
    /// The address of the target
    to: PathBuf,
    /// Add to a target that has entries, and replace those with the same keys
    #[arg(long)]
    pub(crate) force: bool,
    /// Copy only the main keyspace
    #[arg(long)]
    pub(crate) no_namespaces: bool,
    #[command(flatten)]
    pub(crate) alignment: AlignmentArgs,
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// Like --certs, for the source only
    #[arg(long, value_name = "DIR")]
    from_certs: Option<PathBuf>,
    /// Like --token-file, for the source only
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// Like --certs, for the target only
    #[arg(long, value_name = "DIR")]
    to_certs: Option<PathBuf>,
    /// Like --token-file, for the target only
    #[arg(long, value_name = "FILE")]
    to_token_file: Option<PathBuf>,
    /// Like --encryption-key-file, for the source only
    #[arg(long, value_name = "FILE")]
    from_encryption_key_file: Option<KeyFile>,
    /// Like --encryption-key-file, for the target only
    #[arg(long, value_name = "FILE")]
    to_encryption_key_file: Option<KeyFile>,
}

impl CopyArgs {
    /// The sessions of the source and the target, in this order. Refuses options that do not fit them.
    pub(crate) fn sessions<'g>(&'g self, global: &'g Global) -> Result<[Session<'g>; 2]> {
        if global.store.is_some() || global.endpoints().is_some() {
            let text = "copy takes its stores as FROM and TO, not with --store or --endpoints";
            return Err(Failure::Usage(text.to_owned()));
        }
        if self.no_namespaces && global.namespace().is_some() {
            return Err(Failure::Usage("--no-namespaces and --namespace cannot be used together".to_owned()));
        }
        let target = session_of(global, &self.to, self.to_certs.as_deref(), self.to_token_file.as_deref())?;
        if global.compression().is_some() && !matches!(target.address, Address::Directory(_)) {
            return Err(Failure::Usage("--compress needs a directory as the target".to_owned()));
        }
        let source =
            session_of(global, &self.from, self.from_certs.as_deref(), self.from_token_file.as_deref())?;
        self.with_encryption_keys(global, [source, target])
    }

    /// Replaces the global encryption key with a side's own key, if it has one. Only a bucket uses a key, so
    /// this refuses every key that no bucket would get.
    fn with_encryption_keys<'g>(
        &'g self,
        global: &Global,
        mut sides: [Session<'g>; 2],
    ) -> Result<[Session<'g>; 2]> {
        let own_keys = [&self.from_encryption_key_file, &self.to_encryption_key_file];
        let mut is_global_key_used = false;
        for (side, own_key) in sides.iter_mut().zip(own_keys) {
            match (&side.address, own_key) {
                (Address::Bucket(_), Some(own_key)) => side.key_file = Some(own_key),
                (Address::Bucket(_), None) => is_global_key_used = true,
                (_, Some(_)) => return Err(unused_key()),
                (_, None) => {}
            }
        }
        if global.encryption_key_file.is_some() && !is_global_key_used {
            return Err(unused_key());
        }
        Ok(sides)
    }
}

/// The session of one side, with that side's own certificates and token, if it has any.
fn session_of<'g>(
    global: &'g Global,
    address: &Path,
    certs: Option<&Path>,
    token_file: Option<&Path>,
) -> Result<Session<'g>> {
    let mut session = Session::new(global, Address::resolve(address)?);
    if let Some(certs) = certs {
        // The settings start afresh, so a cluster with its own certificates never gets the global token.
        session.security = Security::new().certs(certs);
    }
    if let Some(file) = token_file {
        session.security = session.security.token_file(file);
    }
    Ok(session)
}
