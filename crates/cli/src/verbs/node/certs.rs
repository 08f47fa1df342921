//! `certs`: creates the CAs of a cluster and the certificates of its nodes and clients, and checks them.
//!
//! Invariants: an existing CA is never replaced, because every node and client would need the new one. A node
//! never loses a CA that it trusts. A file gets its name when it is complete, and from its first byte on only
//! its owner can read a key.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_client::Security;
use pentad_client::security::{
    CA, CA_KEY, CLIENT, CLIENT_KEY, Credentials, NODE, NODE_CA, NODE_CA_KEY, NODE_KEY, Role, SERVER,
    SERVER_KEY, check_chain, date,
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde_json::json;

use crate::args::{CertsArgs, CertsVerb, Global, check_host};
use crate::error::{Failure, Result};
use crate::output::{Output, shell_word, warn};

/// The names of the CAs. `certs node` uses these constants instead of reading the certificates, so they must
/// never change.
const CLIENTS_NAME: &str = "Pentad CA for clients";
const NODES_NAME: &str = "Pentad CA for nodes";

/// Certificates are valid from this long before now, because a clock in the wrong time zone is hours behind.
const BACKDATING: Duration = Duration::from_secs(24 * 3_600);

/// The loopback names.
const OWN_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Creates or checks certificates.
pub(crate) fn run(global: &Global, arguments: &CertsArgs) -> Result<()> {
    match &arguments.verb {
        CertsVerb::Ca { dir, valid } => make_cas(dir, *valid),
        CertsVerb::Node { hosts, ca, out, valid } => make_node(ca, out, hosts, *valid),
        CertsVerb::Client { name, ca, out, valid } => make_client(ca, out, name, *valid),
        CertsVerb::Check { dir, host } => check(global, dir, host.as_deref()),
    }
}

fn make_cas(dir: &Path, valid: Duration) -> Result<()> {
    for name in [CA, CA_KEY, NODE_CA, NODE_CA_KEY] {
        if dir.join(name).exists() {
            return Err(Failure::Refused(format!(
                "{} already contains a CA, and replacing it would lock out the nodes with its \
                 certificates; name another directory",
                dir.display()
            )));
        }
    }
    make_directory(dir)?;
    for (name, certificate, key) in [(CLIENTS_NAME, CA, CA_KEY), (NODES_NAME, NODE_CA, NODE_CA_KEY)] {
        let pair = KeyPair::generate().map_err(generation_failure)?;
        let signed = ca(name, valid)?.self_signed(&pair).map_err(generation_failure)?;
        write(&dir.join(key), &pair.serialize_pem(), Readers::Owner)?;
        write(&dir.join(certificate), &signed.pem(), Readers::Everyone)?;
    }
    let shown = shell_word(&dir.display().to_string());
    print_lines(&[
        &format!(
            "created the CAs in {shown}; its keys admit nodes to the cluster, so keep this directory off \
             the nodes"
        ),
        &format!("next, for each node: pentad certs node --ca {shown} --out DIR HOST"),
    ])
}

fn make_node(ca_dir: &Path, out: &Path, hosts: &[String], valid: Duration) -> Result<()> {
    for host in hosts {
        check_host(host)?;
    }
    let mut names = hosts.to_vec();
    names.extend(OWN_HOSTS.map(str::to_owned));
    let clients = issuer(CLIENTS_NAME, &ca_dir.join(CA_KEY))?;
    let nodes = issuer(NODES_NAME, &ca_dir.join(NODE_CA_KEY))?;
    make_directory(out)?;
    for name in [CA, NODE_CA] {
        trust(&ca_dir.join(name), &out.join(name))?;
    }
    for (issuer, certificate, key) in [(clients, SERVER, SERVER_KEY), (nodes, NODE, NODE_KEY)] {
        let mut params = CertificateParams::new(names.clone()).map_err(generation_failure)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if certificate == NODE {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        issue(&issuer, params, &hosts[0], valid, [certificate, key].map(|file| out.join(file)))?;
    }
    for (ca, certificate) in [(CA, SERVER), (NODE_CA, NODE)] {
        check_chain(&ca_dir.join(ca), &out.join(certificate), &hosts[0]).map_err(|why| {
            Failure::Refused(format!(
                "{why}. The files in {} must come from `pentad certs ca`; for another CA, sign with that \
                 CA's tools",
                ca_dir.display()
            ))
        })?;
    }
    let shown = shell_word(&out.display().to_string());
    print_lines(&[
        &format!(
            "created the certificates for {} in {shown}, valid until {}",
            hosts.join(", "),
            day_in(valid)?
        ),
        &format!("copy {shown} to the node, and start it with --certs DIR; clients need only a copy of {CA}"),
    ])
}

fn make_client(ca_dir: &Path, out: &Path, name: &str, valid: Duration) -> Result<()> {
    let issuer = issuer(CLIENTS_NAME, &ca_dir.join(CA_KEY))?;
    let shown = shell_word(&out.display().to_string());
    if out.join(NODE_KEY).exists() || out.join(CA_KEY).exists() {
        return Err(Failure::Refused(format!(
            "{shown} holds the keys of a node or a CA; name another directory"
        )));
    }
    make_directory(out)?;
    trust(&ca_dir.join(CA), &out.join(CA))?;
    let mut params = CertificateParams::default();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    issue(&issuer, params, name, valid, [CLIENT, CLIENT_KEY].map(|file| out.join(file)))?;
    let name = shell_word(name);
    print_lines(&[
        &format!("created the certificate for {name} in {shown}, valid until {}", day_in(valid)?),
        &format!("grant its rights once: pentad token create --certificate {name} --scope SCOPE"),
    ])
}

/// Writes a new key and its certificate.
fn issue(
    issuer: &Issuer<'_, KeyPair>,
    mut params: CertificateParams,
    name: &str,
    valid: Duration,
    [certificate, key]: [PathBuf; 2],
) -> Result<()> {
    let pair = KeyPair::generate().map_err(generation_failure)?;
    set_validity(&mut params, valid)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let signed = params.signed_by(&pair, issuer).map_err(generation_failure)?;
    // A node that reads the files in between finds a key and a certificate that do not match, and waits.
    write(&key, &pair.serialize_pem(), Readers::Owner)?;
    write(&certificate, &signed.pem(), Readers::Everyone)
}

/// Adds the CAs in the file `ca` to the file `trusted`. Other CAs stay there, because other nodes still have
/// their certificates during a change of the CA.
fn trust(ca: &Path, trusted: &Path) -> Result<()> {
    let new = fs::read_to_string(ca).map_err(|error| Failure::io("read", ca, error))?;
    let old = match fs::read_to_string(trusted) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        old => old.map_err(|error| Failure::io("read", trusted, error))?,
    };
    let new = certificates_in(&new);
    let old = certificates_in(&old);
    let lacks =
        |all: &[&str], one: &str| !all.iter().any(|it| it.split_whitespace().eq(one.split_whitespace()));
    let added: Vec<&str> = new.iter().copied().filter(|one| lacks(&old, one)).collect();
    let text: String = old.iter().chain(&added).map(|one| format!("{one}\n")).collect();
    write(trusted, &text, Readers::Everyone)?;
    if old.iter().any(|one| lacks(&new, one)) {
        let ca = shell_word(&ca.display().to_string());
        let trusted = shell_word(&trusted.display().to_string());
        if !added.is_empty() {
            warn(&format!(
                "{trusted} lacked this CA; all nodes and clients must trust it before this node switches \
                 to it"
            ));
        }
        warn(&format!(
            "{trusted} still trusts another CA; when no node needs that any more, run: cp {ca} {trusted}"
        ));
    }
    Ok(())
}

/// The certificates in the text of a PEM file, each with its first and last line.
fn certificates_in(text: &str) -> Vec<&str> {
    const END: &str = "-----END CERTIFICATE-----";
    let blocks = text.split_inclusive(END).filter(|block| block.ends_with(END));
    blocks.filter_map(|block| Some(&block[block.rfind("-----BEGIN CERTIFICATE-----")?..])).collect()
}

/// Describes the certificates in a directory. Fails if a node could not use them.
fn check(global: &Global, dir: &Path, host: Option<&str>) -> Result<()> {
    let is_node = dir.join(NODE).exists() || dir.join(SERVER).exists();
    let role = if is_node { Role::Node } else { Role::Client };
    let loaded = Credentials::load(&Security::new().certs(dir), role).map_err(Failure::Refused)?;
    let credentials = loaded.ok_or_else(|| Failure::Refused("no directory was named".to_owned()))?;
    let mut output = Output::new();
    for (path, end) in credentials.expiries() {
        if global.json {
            output.json(&json!({ "file": path.display().to_string(), "expires": date(end) }))?;
        } else {
            output.line(&format!("{}\tuntil {}", path.display(), date(end)))?;
        }
    }
    output.finish()?;
    for path in credentials.open_to_all() {
        warn(&format!("every user of this machine can read {}; fix that with `chmod o-r`", path.display()));
    }
    if is_node {
        let host = host.unwrap_or(OWN_HOSTS[0]);
        check_host(host)?;
        for (ca, certificate) in [(CA, SERVER), (NODE_CA, NODE)] {
            check_chain(&dir.join(ca), &dir.join(certificate), host).map_err(Failure::Refused)?;
        }
    }
    Ok(())
}

fn ca(name: &str, valid: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    set_validity(&mut params, valid)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn issuer(name: &str, key: &Path) -> Result<Issuer<'static, KeyPair>> {
    let pem = fs::read_to_string(key).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure::Refused(format!(
            "there is no {}; `pentad certs ca DIR` creates the CAs, once per cluster",
            key.display()
        )),
        _ => Failure::io("read", key, error),
    })?;
    let pair = KeyPair::from_pem(&pem)
        .map_err(|error| Failure::Refused(format!("{} is not a key: {error}", key.display())))?;
    Ok(Issuer::new(ca(name, Duration::ZERO)?, pair))
}

/// The time since 1970.
fn now() -> Result<Duration> {
    let unset = |_| Failure::Refused("the clock of this machine is before 1970; set it first".to_owned());
    SystemTime::now().duration_since(UNIX_EPOCH).map_err(unset)
}

fn day_in(valid: Duration) -> Result<String> {
    Ok(date(now()?.saturating_add(valid).as_secs()))
}

/// Makes a certificate valid from now until `valid` has passed.
fn set_validity(params: &mut CertificateParams, valid: Duration) -> Result<()> {
    // A certificate cannot express times after the year 9999.
    const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);
    if valid > LONGEST {
        return Err(Failure::Usage("a certificate can be valid for at most 100 years".to_owned()));
    }
    let now = now()?;
    let first = date_time_ymd(1970, 1, 1);
    params.not_before = first + now.saturating_sub(BACKDATING);
    params.not_after = first + now + valid;
    params.distinguished_name = rcgen::DistinguishedName::new();
    Ok(())
}

fn make_directory(dir: &Path) -> Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir).map_err(|error| Failure::io("make", dir, error))
}

/// The users who may read a file.
#[derive(Clone, Copy, PartialEq)]
enum Readers {
    Owner,
    Everyone,
}

/// Writes and syncs a file under another name, and then renames it to `path`.
#[cfg_attr(windows, expect(unused_variables, reason = "a file inherits the permissions of its directory"))]
fn write(path: &Path, text: &str, readers: Readers) -> Result<()> {
    let unfinished = path.with_extension("unfinished");
    let failed = |error| Failure::io("write", path, error);
    // A leftover of an interrupted command may have other permissions.
    match fs::remove_file(&unfinished) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(
        &mut options,
        if readers == Readers::Owner { 0o600 } else { 0o644 },
    );
    let mut file = options.open(&unfinished).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(&unfinished, path).map_err(failed)
}

fn print_lines(lines: &[&str]) -> Result<()> {
    let mut output = Output::new();
    for line in lines {
        output.line(line)?;
    }
    output.finish()
}

#[expect(clippy::needless_pass_by_value, reason = "it stands where a function of an error is asked for")]
fn generation_failure(error: rcgen::Error) -> Failure {
    Failure::Refused(format!("cannot create the certificate: {error}"))
}
