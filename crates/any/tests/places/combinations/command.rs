//! Runs the command `pentad`, which cargo builds beside the tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use pentad_any::keyspace::wait;
use pentad_any::{Client, Database, Options};
use pentad_client::Security;
use pentad_client::security::{Grant, Scope};
use pentad_testkit::PATIENCE;

use super::run::Run;
use crate::setup::{ENCRYPTION, KEY_BYTE};
use crate::site::Site;

pub(crate) fn path() -> PathBuf {
    pentad_testkit::built_program("pentad")
}

pub(super) fn pentad(arguments: &[&str]) -> Command {
    let mut command = Command::new(path());
    command.args(arguments);
    command
}

/// The standard output and the standard error of a command.
pub(super) struct Printed {
    pub(super) output: String,
    pub(super) messages: String,
}

/// The error has the messages of a failure.
pub(super) fn attempt(command: &mut Command) -> Result<Printed, String> {
    let ran = command.output().unwrap();
    let messages = String::from_utf8_lossy(&ran.stderr).into_owned();
    if !ran.status.success() {
        return Err(messages + &String::from_utf8_lossy(&ran.stdout));
    }
    Ok(Printed { output: String::from_utf8_lossy(&ran.stdout).into_owned(), messages })
}

#[track_caller]
pub(super) fn done(arguments: &[&str]) -> Printed {
    attempt(&mut pentad(arguments)).unwrap_or_else(|messages| panic!("{arguments:?}: {messages}"))
}

/// Returns the directory with the certificate of the nodes. `client` beside it has only that of the CA.
pub(crate) fn make_certs(parent: &Path) -> PathBuf {
    let [ca, node, client] = ["ca", "node", "client"].map(|name| parent.join(name));
    done(&["certs", "ca", ca.to_str().unwrap()]);
    done(&["certs", "node", "--ca", ca.to_str().unwrap(), "--out", node.to_str().unwrap(), "127.0.0.1"]);
    std::fs::create_dir(&client).unwrap();
    std::fs::copy(ca.join("ca.crt"), client.join("ca.crt")).unwrap();
    node
}

/// Opens `site` with a new token for `prefix` in all namespaces. Its certificates must come from [`make_certs`].
pub(crate) fn open_limited(site: &Site, prefix: &str) -> Database {
    open_with_scopes(site, prefix, vec![Scope::Read, Scope::Write])
}

/// [`open_limited`] with other scopes.
pub(crate) fn open_with_scopes(site: &Site, prefix: &str, scopes: Vec<Scope>) -> Database {
    let certs = site.setup.certs.as_ref().unwrap();
    let address = site.address();
    let nodes = address.trim_start_matches("pentad://").split(',');
    let owner = Client::builder()
        .deadline(PATIENCE)
        .security(Security::new().certs(certs))
        .connect_blocking(nodes)
        .unwrap();
    let grant = Grant { scopes, prefix: prefix.to_owned().into(), ..Grant::default() };
    let token = wait(owner.tokens().create(grant)).unwrap();
    let security = Security::new().certs(certs.with_file_name("client")).token(token.reveal());
    Options::new().cluster(Client::builder().deadline(PATIENCE).security(security)).open(&address).unwrap()
}

impl Run {
    /// Runs a verb on the store, as its administrator.
    #[track_caller]
    pub(super) fn command(&self, arguments: &[&str]) -> Printed {
        let address = self.site.address();
        let mut all = arguments.to_vec();
        if arguments[0] != "copy" {
            all.extend(["--store", &address]);
        }
        if let Some(certs) = &self.plan.setup.certs {
            all.extend(["--certs", certs.to_str().unwrap()]);
        }
        if self.plan.has_engine() { done(&all) } else { self.done_with_key(&all) }
    }

    /// Adds the encryption key, if the seed has drawn one.
    #[track_caller]
    pub(super) fn done_with_key(&self, arguments: &[&str]) -> Printed {
        if !self.plan.setup.has(ENCRYPTION) {
            return done(arguments);
        }
        done(&[arguments, &["--encryption-key-file", &self.key_file(KEY_BYTE)]].concat())
    }

    fn key_file(&self, byte: u8) -> String {
        let path = format!("{}/{byte}.key", self.scratch.path().display());
        std::fs::write(&path, format!("pentad_key_{}", format!("{byte:02x}").repeat(32))).unwrap();
        path
    }

    /// Runs `work` while an encrypted place has another key.
    pub(super) fn with_changed_key(&mut self, address: &str, work: impl FnOnce(&mut Self)) {
        if !self.plan.setup.has(ENCRYPTION) {
            return work(self);
        }
        let usual = self.key_file(KEY_BYTE);
        let other = self.key_file(KEY_BYTE + 1);
        done(&["key", "change", address, "--encryption-key-file", &usual, "--new-key-file", &other]);
        work(self);
        done(&["key", "change", address, "--encryption-key-file", &other, "--new-key-file", &usual]);
    }

    /// Runs `work`, in which another process writes. Closes the store meanwhile, unless it takes several writers.
    pub(super) fn with_other_writer<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if self.plan.place.is_cluster() || self.plan.setup.has("shared") {
            return work(self);
        }
        self.while_stopped(work)
    }

    pub(super) fn while_stopped<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.site.stop();
        let result = work(self);
        self.site.setup.omits_recorded = self.random.percent(50);
        self.site.resume();
        result
    }
}
