//! `token`: creates, lists and revokes the tokens with which clients authenticate to a server.
//!
//! A token is a secret with a public id. Its *grant* says what the token allows: the scopes (read, write,
//! admin), a namespace, a key prefix, and an expiry. With `--certificate`, a client certificate gets the
//! grant, and no secret is made. The verb sends each request to a running server.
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
use crate::terminal::output::{Output, warn};
use crate::text::escape::escape;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Connects to the server, and sends the request that the arguments describe.
pub(crate) fn run(global: &Global, arguments: &TokenArgs) -> Result<()> {
    let Some(endpoints) = global.endpoints() else {
        let text = "tokens belong to a cluster: name some of its nodes with --endpoints HOST:PORT, or the \
                    server of a directory or a bucket";
        return Err(Failure::Usage(text.to_owned()));
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(async {
        let client = global.client().connect(endpoints.iter().cloned()).await?;
        match &arguments.verb {
            TokenVerb::Create { name, scope, prefix, no_namespaces, ttl, out, certificate } => {
                let prefix = prefix.as_deref().map(|prefix| global.bytes("prefix", prefix)).transpose()?;
                // An unset variable in a script must not widen a token.
                if prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) || global.namespace() == Some("") {
                    let text = "--prefix and --namespace cannot be empty; --no-namespaces grants the whole main keyspace";
                    return Err(Failure::Usage(text.to_owned()));
                }
                let namespace = match global.namespace() {
                    Some(_) if *no_namespaces => {
                        return Err(Failure::Usage("pass either --namespace or --no-namespaces".to_owned()));
                    }
                    Some(namespace) => Some(namespace.to_owned()),
                    // A prefix belongs to one keyspace, and the empty name stands for the main keyspace.
                    None if prefix.is_some() || *no_namespaces => Some(String::new()),
                    // The token reaches all namespaces.
                    None => None,
                };
                let grant = Grant {
                    name: name.clone(),
                    scopes: scope.iter().map(|scope| scope_of(*scope)).collect(),
                    namespace,
                    prefix: prefix.unwrap_or_default().into(),
                    expires_ns: ttl.map(expiry_ns).transpose()?,
                };
                create(global, &client, grant, out.as_deref(), certificate.as_deref()).await
            }
            TokenVerb::List => list(global, &client).await,
            TokenVerb::Revoke { id } => revoke(global, &client, id).await,
        }
    })
}

/// Gives the `grant` to the `certificate` with that name, or else to a new token. The token goes to the file
/// `out`, or else to standard output.
async fn create(
    global: &Global,
    client: &Client,
    grant: Grant,
    out: Option<&Path>,
    certificate: Option<&str>,
) -> Result<()> {
    let is_limited = grant.namespace.is_some() || !grant.prefix.is_empty();
    if grant.scopes.contains(&Scope::Admin) && is_limited {
        let text = "an admin token cannot be limited: omit --prefix, --namespace and --no-namespaces, or the scope admin";
        return Err(Failure::Usage(text.to_owned()));
    }
    match (certificate, out) {
        (Some(name), _) => grant_to_certificate(global, client, grant, name).await,
        (None, Some(path)) => create_in_file(global, client, grant, path).await,
        (None, None) => create_and_print(global, client, grant).await,
    }
}

async fn grant_to_certificate(global: &Global, client: &Client, grant: Grant, name: &str) -> Result<()> {
    let id = client.tokens().grant_certificate(name, grant).await?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "id": id }))?;
    } else {
        output.line(&format!("granted the rights to {id}"))?;
    }
    output.finish()
}

async fn create_and_print(global: &Global, client: &Client, grant: Grant) -> Result<()> {
    #[cfg(unix)]
    protect_standard_output()?;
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

/// Writes a new token to a new file. The file is created before the token, so that a wrong path cannot leave
/// a token that nobody has. After a failure the file is removed again.
async fn create_in_file(global: &Global, client: &Client, grant: Grant, path: &Path) -> Result<()> {
    let mut file = create_private_file(path)?;
    let id = match write_new_token(client, grant, &mut file, path).await {
        Ok(id) => id,
        Err(failure) => {
            let Err(error) = fs::remove_file(path) else { return Err(failure) };
            return Err(
                failure.after(format!("{} has no token and cannot be removed: {error}", path.display()))
            );
        }
    };
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "id": id, "file": path.display().to_string() }))?;
    } else {
        output.line(&format!("wrote the token {id} to {}", path.display()))?;
    }
    output.finish()
}

/// Creates a file that must not exist yet. On Unix, only its owner can read it.
fn create_private_file(path: &Path) -> Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::Refused(format!("{} exists, and may hold a token; name a new file", path.display()))
        }
        _ => Failure::io("create", path, error),
    })
}

/// Creates a token, writes it to `file` and syncs the file. Returns the id of the token.
async fn write_new_token(client: &Client, grant: Grant, file: &mut File, path: &Path) -> Result<String> {
    let token = client.tokens().create(grant).await?;
    let written = writeln!(file, "{}", token.reveal()).and_then(|()| file.sync_all());
    written.map_err(|error| {
        Failure::io("write", path, error).after(format!("the token {} was created; revoke it", token.id()))
    })?;
    Ok(token.id())
}

/// Protects a token that the shell redirects with `> FILE`, because such a file is usually readable for all.
///
/// If the file is still empty, this restricts it to its owner. Otherwise it refuses the file.
#[cfg(unix)]
fn protect_standard_output() -> Result<()> {
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::PermissionsExt as _;

    const OTHERS_MAY_READ: u32 = 0o004;
    const OWNER_BITS: u32 = 0o700;

    let Ok(file) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return Ok(()) };
    let Ok(metadata) = file.metadata() else { return Ok(()) };
    let mode = metadata.permissions().mode();
    if !metadata.is_file() || mode & OTHERS_MAY_READ == 0 {
        return Ok(());
    }
    if metadata.len() == 0 {
        let restricted = file.set_permissions(fs::Permissions::from_mode(mode & OWNER_BITS));
        if restricted.is_ok() {
            warn("standard output is a file that every user could read; now only its owner can");
            return Ok(());
        }
    }
    let text = "standard output is a file that every user can read; use --out FILE, or first run `chmod o-r`";
    Err(Failure::Refused(text.to_owned()))
}

/// Prints the id and the grant of each token.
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
        let expiry = match grant.expires_ns {
            Some(expires_ns) => format!("until {}", date(expires_ns / NANOS_PER_SECOND)),
            None => "no expiry".to_owned(),
        };
        output.line(&format!(
            "{id}\t{}\t{reach}\t{expiry}\t{}",
            scopes.join(","),
            escape(grant.name.as_bytes())
        ))?;
    }
    output.finish()
}

/// Revokes a token. The `argument` is its id, or the whole token.
async fn revoke(global: &Global, client: &Client, argument: &str) -> Result<()> {
    // No secret may go into the log of the cluster. If the argument is not a valid token, `redact` removes
    // any secret that it recognizes inside it.
    let id = &Token::parse(argument.trim()).map_or_else(|| redact(argument), |token| token.id());
    let has_existed = client.tokens().revoke(id).await?;
    if !has_existed {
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
fn expiry_ns(ttl: Duration) -> Result<u64> {
    let unset = |_| Failure::Refused("the clock of this machine is before 1970; set it first".to_owned());
    let end = SystemTime::now().duration_since(UNIX_EPOCH).map_err(unset)?.saturating_add(ttl);
    Ok(u64::try_from(end.as_nanos()).unwrap_or(u64::MAX))
}
