//! Certificates from `pentad certs`, and checks of the output of a verb.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

/// Certificates in a temporary directory.
pub(crate) struct Certs {
    dir: tempfile::TempDir,
}

impl Certs {
    /// The CAs of a cluster, and the directory `node` with certificates for this machine.
    pub(crate) fn new() -> Self {
        let certs = Self { dir: tempfile::tempdir().unwrap() };
        done(&certs.make(&["ca", certs.path("ca").to_str().unwrap()]));
        certs.node("node", &["127.0.0.1"]);
        fs::create_dir(certs.path("client")).unwrap();
        fs::copy(certs.path("ca/ca.crt"), certs.path("client/ca.crt")).unwrap();
        certs
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn make(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("certs").args(arguments).stdin(Stdio::null()).output().unwrap()
    }

    /// Creates or renews the certificates of a node.
    pub(crate) fn node(&self, name: &str, more: &[&str]) {
        let (ca, out) = (self.path("ca"), self.path(name));
        let arguments = ["node", "--ca", ca.to_str().unwrap(), "--out", out.to_str().unwrap()];
        done(&self.make(&[&arguments, more].concat()));
    }

    /// Writes the output of a verb to a file and returns the path.
    pub(crate) fn keep(&self, name: &str, output: &Output) -> String {
        done(output);
        fs::write(self.path(name), &output.stdout).unwrap();
        self.path(name).to_str().unwrap().to_owned()
    }

    pub(crate) fn client(&self) -> String {
        self.path("client").to_str().unwrap().to_owned()
    }
}

pub(crate) fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", errors(output));
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub(crate) fn refused(output: &Output, because: &str) {
    assert!(
        !output.status.success() && errors(output).contains(because),
        "not {because:?}: {}",
        errors(output)
    );
}
