//! The arguments of `copy`.

use std::path::PathBuf;

use clap::Args;

use super::{AlignmentArgs, KeyFile, Selection};

pub(super) const COPY_AFTER_HELP: &str = "\
FROM and TO are a directory, pentad://HOST:PORT,HOST:PORT or s3://BUCKET/PREFIX. A missing directory or prefix is created.
  pentad copy orders pentad://10.0.0.1:7420,10.0.0.2:7420

Copies the store as of one commit, so stop its writers first: keys, values, deadlines, entries stored by hash only, and
all namespaces. --namespace copies one. Sequences, history, the write order and tokens are not copied. The source is not
changed. At the end the command counts the entries of the target; if the count is wrong, the exit code is 3.

--at copies an older commit, also into the source itself. Unlike `undo`, that replaces later values. Namespaces that
were dropped since come back too. A server cannot list them, so there --at needs --namespace or --no-namespaces.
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
    pub(crate) from: PathBuf,
    /// The address of the target
    pub(crate) to: PathBuf,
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
    pub(crate) from_certs: Option<PathBuf>,
    /// Like --token-file, for the source only
    #[arg(long, value_name = "FILE")]
    pub(crate) from_token_file: Option<PathBuf>,
    /// Like --certs, for the target only
    #[arg(long, value_name = "DIR")]
    pub(crate) to_certs: Option<PathBuf>,
    /// Like --token-file, for the target only
    #[arg(long, value_name = "FILE")]
    pub(crate) to_token_file: Option<PathBuf>,
    /// Like --encryption-key-file, for the source only
    #[arg(long, value_name = "FILE")]
    pub(crate) from_encryption_key_file: Option<KeyFile>,
    /// Like --encryption-key-file, for the target only
    #[arg(long, value_name = "FILE")]
    pub(crate) to_encryption_key_file: Option<KeyFile>,
}
