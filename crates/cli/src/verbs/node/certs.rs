//! `certs`: creates the CAs of a cluster and the certificates of its nodes and clients, and checks them.
//!
//! A cluster has two CAs, which `certs ca` creates. `certs node` and `certs client` then issue certificates.
//! The constants in this table are the names of their files:
//!
//! | CA | signs | which is presented |
//! | --- | --- | --- |
//! | `CA`, for clients | `SERVER` | by a node to its clients |
//! | `CA` | `CLIENT` | by a client that has no token |
//! | `NODE_CA`, for nodes | `NODE` | by a node to other nodes |
//!
//! The private key of each is in a second file, such as `CA_KEY` or `SERVER_KEY`.
//!
//! To change its CAs, a cluster gets new ones in another directory. `certs node` and `certs client` then
//! replace the certificates in their output directory, but only add to its files of trusted CAs. So such a
//! file can hold several CAs, until the operator removes the old one.
//!
//! Invariants: an existing CA is never replaced, because every node and client would need the new one. A node
//! never loses a CA that it trusts. A file gets its name when it is complete, and from its first byte on only
//! its owner can read a key.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_client::Security;
use pentad_client::security::{
    CA, CA_KEY, CLIENT, CLIENT_KEY, Credentials, NODE, NODE_CA, NODE_CA_KEY, NODE_KEY, Role, SERVER,
    SERVER_KEY, check_chain, date, read_short_text,
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde_json::json;

use crate::args::{CertsArgs, CertsVerb, Global, check_host};
use crate::error::{Failure, Result};
use crate::terminal::output::{Output, shell_word, warn};

/// The common names of the two CAs. To sign a certificate, this file rebuilds its CA from the name and the
/// key, and does not read the CA's certificate. So these names must never change.
const CLIENTS_NAME: &str = "Pentad CA for clients";
const NODES_NAME: &str = "Pentad CA for nodes";

/// The two certificates of a node, each after the CA that signs it.
const NODE_CHAINS: [(&str, &str); 2] = [(CA, SERVER), (NODE_CA, NODE)];

/// Certificates are valid from this long before now, because a clock in the wrong time zone is hours behind.
const BACKDATING: Duration = Duration::from_secs(24 * 3_600);

/// The certificates of every node are also valid for these hosts.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub(crate) fn run(global: &Global, arguments: &CertsArgs) -> Result<()> {
    match &arguments.verb {
        CertsVerb::Ca { dir, valid } => make_cas(dir, *valid),
        CertsVerb::Node { hosts, ca, out, valid } => make_node(ca, out, hosts, *valid),
        CertsVerb::Client { name, ca, out, valid } => make_client(ca, out, name, *valid),
        CertsVerb::Check { dir, host } => check(global, dir, host.as_deref()),
    }
}

/// Creates the two CAs in `dir`. Here and below, `valid` is how long the new certificates stay valid.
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
    for (name, certificate_file, key_file) in [(CLIENTS_NAME, CA, CA_KEY), (NODES_NAME, NODE_CA, NODE_CA_KEY)]
    {
        let key = KeyPair::generate().map_err(generation_failure)?;
        let certificate = ca_params(name, valid)?.self_signed(&key).map_err(generation_failure)?;
        write_atomically(&dir.join(key_file), &key.serialize_pem(), Readers::Owner)?;
        write_atomically(&dir.join(certificate_file), &certificate.pem(), Readers::Everyone)?;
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

/// Writes the files of a node into `out`: both CAs without their keys, and its two certificates with theirs.
/// The first of the `hosts` becomes the common name of the certificates.
fn make_node(ca_dir: &Path, out: &Path, hosts: &[String], valid: Duration) -> Result<()> {
    for host in hosts {
        check_host(host)?;
    }
    let mut all_hosts = hosts.to_vec();
    all_hosts.extend(LOOPBACK_HOSTS.map(str::to_owned));
    let clients_ca = load_issuer(CLIENTS_NAME, &ca_dir.join(CA_KEY))?;
    let nodes_ca = load_issuer(NODES_NAME, &ca_dir.join(NODE_CA_KEY))?;
    check_node_directory(ca_dir, out)?;
    make_directory(out)?;
    for ca_file in [CA, NODE_CA] {
        add_trusted_cas(&ca_dir.join(ca_file), &out.join(ca_file))?;
    }

    let mut server_params = CertificateParams::new(all_hosts.clone()).map_err(generation_failure)?;
    server_params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    issue(&clients_ca, server_params, &hosts[0], valid, &out.join(SERVER), &out.join(SERVER_KEY))?;

    // A node accepts connections from other nodes, and also connects to them.
    let mut node_params = CertificateParams::new(all_hosts).map_err(generation_failure)?;
    node_params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    issue(&nodes_ca, node_params, &hosts[0], valid, &out.join(NODE), &out.join(NODE_KEY))?;

    // `load_issuer` has assumed the common names of the CAs. A CA from another tool has another name, so the
    // new certificates do not lead back to it. That shows only here, after the files are written.
    for (ca, certificate) in NODE_CHAINS {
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
            expiry_date(valid)?
        ),
        &format!("copy {shown} to the node, and start it with --certs DIR; clients need only a copy of {CA}"),
    ])
}

/// Refuses a directory that would give a node the keys of a CA, or make it trust another cluster.
fn check_node_directory(ca_dir: &Path, out: &Path) -> Result<()> {
    let shown = shell_word(&out.display().to_string());
    if out.join(CA_KEY).exists() || out.join(NODE_CA_KEY).exists() {
        return Err(Failure::Refused(format!("{shown} holds the keys of a CA; name another directory")));
    }
    for ca_file in [CA, NODE_CA] {
        let (new_text, old_text) = read_cas(&ca_dir.join(ca_file), &out.join(ca_file))?;
        let old_cas = certificates_in(&old_text);
        let is_trusted = certificates_in(&new_text).iter().any(|pem| contains_certificate(&old_cas, pem));
        if !old_cas.is_empty() && !is_trusted {
            return Err(Failure::Refused(format!(
                "{shown} belongs to another cluster, because its {ca_file} lacks this CA; name another directory, \
                 or to replace the CA, follow the steps in `pentad certs --help`"
            )));
        }
    }
    Ok(())
}

/// Writes the files of the client `name` into `out`: the CA for clients, and a certificate with its key.
fn make_client(ca_dir: &Path, out: &Path, name: &str, valid: Duration) -> Result<()> {
    let clients_ca = load_issuer(CLIENTS_NAME, &ca_dir.join(CA_KEY))?;
    let shown = shell_word(&out.display().to_string());
    if out.join(NODE_KEY).exists() || out.join(CA_KEY).exists() {
        return Err(Failure::Refused(format!(
            "{shown} holds the keys of a node or a CA; name another directory"
        )));
    }
    make_directory(out)?;
    add_trusted_cas(&ca_dir.join(CA), &out.join(CA))?;
    let mut params = CertificateParams::default();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    issue(&clients_ca, params, name, valid, &out.join(CLIENT), &out.join(CLIENT_KEY))?;
    let name = shell_word(name);
    print_lines(&[
        &format!("created the certificate for {name} in {shown}, valid until {}", expiry_date(valid)?),
        &format!("grant its rights once: pentad token create --certificate {name} --scope SCOPE"),
    ])
}

/// Generates a key, has `issuer` sign a certificate for it, and writes both files.
fn issue(
    issuer: &Issuer<'_, KeyPair>,
    mut params: CertificateParams,
    common_name: &str,
    valid: Duration,
    certificate_path: &Path,
    key_path: &Path,
) -> Result<()> {
    let key = KeyPair::generate().map_err(generation_failure)?;
    set_validity(&mut params, valid)?;
    set_common_name(&mut params, common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let certificate = params.signed_by(&key, issuer).map_err(generation_failure)?;
    // A running node may read the files between these two writes. It then finds a key and a certificate that
    // do not match, and waits.
    write_atomically(key_path, &key.serialize_pem(), Readers::Owner)?;
    write_atomically(certificate_path, &certificate.pem(), Readers::Everyone)
}

/// Adds the CAs in the file `ca` to the file `trusted`, which is created if it is missing.
///
/// Other CAs stay in `trusted`, with a warning. During a change of the CA, other nodes still present
/// certificates of the old CA.
fn add_trusted_cas(ca: &Path, trusted: &Path) -> Result<()> {
    let (new_text, old_text) = read_cas(ca, trusted)?;
    let new_cas = certificates_in(&new_text);
    let old_cas = certificates_in(&old_text);
    let added_cas: Vec<&str> =
        new_cas.iter().copied().filter(|pem| !contains_certificate(&old_cas, pem)).collect();
    let text: String = old_cas.iter().chain(&added_cas).map(|pem| format!("{pem}\n")).collect();
    write_atomically(trusted, &text, Readers::Everyone)?;

    let trusts_other_ca = old_cas.iter().any(|pem| !contains_certificate(&new_cas, pem));
    if trusts_other_ca {
        let ca = shell_word(&ca.display().to_string());
        let trusted = shell_word(&trusted.display().to_string());
        if !added_cas.is_empty() {
            warn(&format!(
                "{trusted} lacked this CA; all nodes and clients must trust it before they switch to it"
            ));
        }
        warn(&format!(
            "{trusted} still trusts another CA; when no node needs that any more, run: cp {ca} {trusted}"
        ));
    }
    Ok(())
}

/// The texts of the files `ca` and `trusted`. A missing `trusted` counts as empty.
fn read_cas(ca: &Path, trusted: &Path) -> Result<(String, String)> {
    let new_text = read_short_text(ca).map_err(|error| Failure::io("read", ca, error))?;
    match read_short_text(trusted) {
        Ok(old_text) => Ok((new_text, old_text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok((new_text, String::new())),
        Err(error) => Err(Failure::io("read", trusted, error)),
    }
}

/// Whether `pem` is among the `certificates`, whatever white space separates its lines.
fn contains_certificate(certificates: &[&str], pem: &str) -> bool {
    certificates.iter().any(|certificate| certificate.split_whitespace().eq(pem.split_whitespace()))
}

/// The certificates in the text of a PEM file, each from its `BEGIN` line through its `END` line.
fn certificates_in(text: &str) -> Vec<&str> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let mut certificates = Vec::new();
    for block in text.split_inclusive(END) {
        if block.ends_with(END)
            && let Some(begin) = block.rfind(BEGIN)
        {
            certificates.push(&block[begin..]);
        }
    }
    certificates
}

/// Prints when the certificates in `dir` expire. Fails if a node or a client could not use them. The
/// certificates of a node must also be valid for `host`, or for `localhost` without one.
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
        let host = host.unwrap_or(LOOPBACK_HOSTS[0]);
        check_host(host)?;
        for (ca, certificate) in NODE_CHAINS {
            check_chain(&dir.join(ca), &dir.join(certificate), host).map_err(Failure::Refused)?;
        }
    }
    Ok(())
}

fn ca_params(name: &str, valid: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    set_validity(&mut params, valid)?;
    set_common_name(&mut params, name);
    // The path length 0 allows no intermediate CA below this one.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Rebuilds the CA `name` from the file with its key, so that it can sign certificates.
fn load_issuer(name: &str, key_path: &Path) -> Result<Issuer<'static, KeyPair>> {
    let pem = read_short_text(key_path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure::Refused(format!(
            "there is no {}; `pentad certs ca DIR` creates the CAs, once per cluster",
            key_path.display()
        )),
        _ => Failure::io("read", key_path, error),
    })?;
    let key = KeyPair::from_pem(&pem)
        .map_err(|error| Failure::Refused(format!("{} is not a key: {error}", key_path.display())))?;
    // The validity of these parameters does not matter for signing.
    Ok(Issuer::new(ca_params(name, Duration::ZERO)?, key))
}

fn time_since_1970() -> Result<Duration> {
    let unset = |_| Failure::Refused("the clock of this machine is before 1970; set it first".to_owned());
    SystemTime::now().duration_since(UNIX_EPOCH).map_err(unset)
}

/// The day on which a certificate that is issued now expires.
fn expiry_date(valid: Duration) -> Result<String> {
    Ok(date(time_since_1970()?.saturating_add(valid).as_secs()))
}

/// Makes a certificate valid from now, less the `BACKDATING`, until `valid` has passed.
fn set_validity(params: &mut CertificateParams, valid: Duration) -> Result<()> {
    // There must be a limit, because a certificate cannot express times after the year 9999.
    const VALID_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
    if valid > VALID_MAX {
        return Err(Failure::Usage("a certificate can be valid for at most 100 years".to_owned()));
    }
    let now = time_since_1970()?;
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(BACKDATING);
    params.not_after = epoch + now + valid;
    Ok(())
}

/// Replaces the default subject of a certificate with one that has only this common name.
fn set_common_name(params: &mut CertificateParams, name: &str) {
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
}

/// Creates `dir` and its missing parents. On Unix, only the owner can enter the new directories.
fn make_directory(dir: &Path) -> Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir).map_err(|error| Failure::io("make", dir, error))
}

#[derive(Clone, Copy, PartialEq)]
enum Readers {
    Owner,
    Everyone,
}

/// Writes and syncs a file under another name, and then renames it to `path`.
#[cfg_attr(windows, expect(unused_variables, reason = "a file inherits the permissions of its directory"))]
fn write_atomically(path: &Path, text: &str, readers: Readers) -> Result<()> {
    let failed = |error| Failure::io("write", path, error);
    let mut builder = tempfile::Builder::new();
    builder.suffix(".unfinished");
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(match readers {
        Readers::Owner => 0o600,
        Readers::Everyone => 0o644,
    }));
    let mut file = builder.tempfile_in(path.parent().unwrap_or(path)).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).map_err(failed)?;
    file.persist(path).map(drop).map_err(|refusal| failed(refusal.error))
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
