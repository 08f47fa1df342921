//! The sessions for the two sides of a copy, the source and the target.
//!
//! Each side begins with the global options. Its own options, `--from-…` or `--to-…`, then override them.

use std::path::Path;

use pentad_client::Security;
use pentad_keyspace::Address;

use crate::args::{CopyArgs, Global, unused_key};
use crate::error::{Failure, Result};
use crate::place::session::Session;

/// The sessions of the source and the target, in this order. Refuses options that do not fit them.
pub(super) fn sessions<'g>(arguments: &'g CopyArgs, global: &'g Global) -> Result<[Session<'g>; 2]> {
    if global.names_store() {
        let text = "copy takes its stores as FROM and TO, not with --store or --endpoints";
        return Err(Failure::Usage(text.to_owned()));
    }
    if arguments.no_namespaces && global.namespace().is_some() {
        return Err(Failure::Usage("--no-namespaces and --namespace cannot be used together".to_owned()));
    }
    let target =
        session_of(global, &arguments.to, arguments.to_certs.as_deref(), arguments.to_token_file.as_deref())?;
    if global.compression().is_some() && !matches!(target.address, Address::Directory(_)) {
        return Err(Failure::Usage("--compress needs a directory as the target".to_owned()));
    }
    let source = session_of(
        global,
        &arguments.from,
        arguments.from_certs.as_deref(),
        arguments.from_token_file.as_deref(),
    )?;
    with_encryption_keys(arguments, global, [source, target])
}

/// Replaces the global encryption key with a side's own key, if it has one. Only a bucket uses a key, so
/// this refuses every key that no bucket would get.
fn with_encryption_keys<'g>(
    arguments: &'g CopyArgs,
    global: &Global,
    mut sides: [Session<'g>; 2],
) -> Result<[Session<'g>; 2]> {
    let own_keys = [&arguments.from_encryption_key_file, &arguments.to_encryption_key_file];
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
