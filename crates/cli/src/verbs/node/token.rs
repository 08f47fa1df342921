//! `token`: creates, lists and revokes the tokens of clients.
//!
//! Invariant: a new token is written to standard output or to the file that the user names, and nowhere else.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_client::Client;
use pentad_client::security::{Grant, Scope, Token, date, redact};
use serde_json::json;

use crate::args::{Global, ScopeName, TokenArgs, TokenVerb};
use crate::error::{Failure, Result};
use crate::output::{Output, warn};
use crate::text::escape::escape;

/// Sends the request that the arguments describe.
pub(crate) fn run(global: &Global, arguments: &TokenArgs) -> Result<()> {
    let unnamed = || {
        Failure::Usage(
            "tokens belong to a cluster: name some of its nodes with --endpoints HOST:PORT, or the server of a \
             directory or a bucket".to_owned(),
        )
    };
    let endpoints = global.endpoints().ok_or_else(unnamed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(async {
        let client = global.client().connect(endpoints.iter().cloned()).await?;
        match &arguments.verb {
            TokenVerb::Create { name, scope, prefix, ttl, out, certificate } => {
                let prefix = prefix.as_deref().map(|prefix| global.bytes("prefix", prefix)).transpose()?;
                // A prefix belongs to a keyspace; the empty name stands for the main one.
                let namespace = global.namespace().or(prefix.as_ref().map(|_| "")).map(str::to_owned);
                let grant = Grant {
                    name: name.clone(),
                    scopes: scope.iter().map(|scope| scope_of(*scope)).collect(),
                    namespace,
                    prefix: prefix.unwrap_or_default().into(),
                    expires_ns: ttl.map(end_of).transpose()?,
                };
                create(global, &client, grant, out.as_deref(), certificate.as_deref()).await
            }
            TokenVerb::List => list(global, &client).await,
            TokenVerb::Revoke { id } => revoke(global, &client, id).await,
        }
    })
}

async fn create(
    global: &Global,
    client: &Client,
    grant: Grant,
    out: Option<&Path>,
    certificate: Option<&str>,
) -> Result<()> {
    let is_limited = grant.namespace.is_some() || !grant.prefix.is_empty();
    if grant.scopes.contains(&Scope::Admin) && is_limited {
        let text = "an admin token cannot be limited: omit --prefix and --namespace, or the scope admin";
        return Err(Failure::Usage(text.to_owned()));
    }
    if let Some(name) = certificate {
        let id = client.tokens().grant_certificate(name, grant).await?;
        let mut output = Output::new();
        if global.json {
            output.json(&json!({ "id": id }))?;
        } else {
            output.line(&format!("granted the rights to {id}"))?;
        }
        return output.finish();
    }
    if let Some(path) = out {
        return create_in_file(global, client, grant, path).await;
    }
    #[cfg(unix)]
    protect_standard_output();
    let token = client.tokens().create(grant).await?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "id": token.id(), "token": token.reveal() }))?;
    } else {
        output.line(&token.reveal())?;
    }
    output.finish()?;
    warn(&format!("this is token {}; it is not stored, and cannot be shown again", token.id()));
    Ok(())
}

/// Creates the file first, so that a wrong path cannot leave an orphaned token.
async fn create_in_file(global: &Global, client: &Client, grant: Grant, path: &Path) -> Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.write(true).create_new(true).open(path);
    let mut file = file.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::Refused(format!("{} exists, and may hold a token; name a new file", path.display()))
        }
        _ => Failure::io("create", path, error),
    })?;
    let saved = async {
        let token = client.tokens().create(grant).await?;
        writeln!(file, "{}", token.reveal()).and_then(|()| file.sync_all()).map_err(|error| {
            Failure::io("write", path, error)
                .after(format!("the token {} was created; revoke it", token.id()))
        })?;
        Ok(token.id())
    };
    let id = saved.await.map_err(|failure: Failure| match fs::remove_file(path) {
        Ok(()) => failure,
        Err(error) => {
            failure.after(format!("{} has no token and cannot be removed: {error}", path.display()))
        }
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "id": id, "file": path.display().to_string() }))?;
    } else {
        output.line(&format!("wrote the token {id} to {}", path.display()))?;
    }
    output.finish()
}

/// A shell creates the file of `> FILE` readable for all. Removes that permission if the file is still empty,
/// and warns otherwise.
#[cfg(unix)]
fn protect_standard_output() {
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::PermissionsExt as _;

    let Ok(file) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    let Ok(metadata) = file.metadata() else { return };
    let mode = metadata.permissions().mode();
    if !metadata.is_file() || mode & 0o004 == 0 {
        return;
    }
    if metadata.len() == 0 {
        let restricted = file.set_permissions(fs::Permissions::from_mode(mode & 0o700));
        if restricted.is_ok() {
            warn("standard output is a file that every user could read; now only its owner can");
            return;
        }
    }
    warn("standard output is a file that every user can read; fix that with `chmod o-r`");
}

async fn list(global: &Global, client: &Client) -> Result<()> {
    let mut output = Output::new();
    for (id, grant) in client.tokens().list().await? {
        let scopes: Vec<String> = grant.scopes.iter().map(Scope::to_string).collect();
        if global.json {
            output.json(&json!({
                "id": id,
                "name": grant.name,
                "scopes": scopes,
                "namespace": grant.namespace,
                "prefix": escape(&grant.prefix),
                "expires_ns": grant.expires_ns,
            }))?;
            continue;
        }
        let reach = match grant.namespace.as_deref() {
            None => "everything".to_owned(),
            Some("") => format!("keys {}*", escape(&grant.prefix)),
            Some(name) => format!("namespace {}, keys {}*", escape(name.as_bytes()), escape(&grant.prefix)),
        };
        let end = grant
            .expires_ns
            .map_or("no expiry".to_owned(), |end| format!("until {}", date(end / 1_000_000_000)));
        output.line(&format!(
            "{id}\t{}\t{reach}\t{end}\t{}",
            scopes.join(","),
            escape(grant.name.as_bytes())
        ))?;
    }
    output.finish()
}

async fn revoke(global: &Global, client: &Client, id: &str) -> Result<()> {
    // Only the id may go into the log of the cluster.
    let id = &Token::parse(id.trim()).map_or_else(|| redact(id), |token| token.id());
    if !client.tokens().revoke(id).await? {
        return Err(Failure::Absent(format!("there is no token {}", escape(id.as_bytes()))));
    }
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "revoked": id }))?;
    } else {
        output.line(&format!("revoked the token {id}"))?;
    }
    output.finish()
}

fn scope_of(name: ScopeName) -> Scope {
    match name {
        ScopeName::Read => Scope::Read,
        ScopeName::Write => Scope::Write,
        ScopeName::Admin => Scope::Admin,
    }
}

/// The time at which `ttl` from now has passed, in nanoseconds since 1970.
fn end_of(ttl: Duration) -> Result<u64> {
    let unset = |_| Failure::Refused("the clock of this machine is before 1970; set it first".to_owned());
    let end = SystemTime::now().duration_since(UNIX_EPOCH).map_err(unset)?.saturating_add(ttl);
    Ok(u64::try_from(end.as_nanos()).unwrap_or(u64::MAX))
}
