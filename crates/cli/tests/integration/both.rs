//! Runs the same verbs on a store and on a node, and compares the results.

use std::io::Write as _;
use std::process::{Command, Stdio};

use pentad_testkit::Process;

use crate::run::Ran;
use crate::support::Sandbox;

/// A store in a directory, and a cluster of one node on a free port of the loopback interface.
pub(crate) struct Both {
    node: Process,
    pub(crate) sandbox: Sandbox,
    pub(crate) address: String,
}

impl Both {
    pub(crate) fn new() -> Self {
        let sandbox = Sandbox::new();
        let mut serve = Command::new(env!("CARGO_BIN_EXE_pentad"));
        serve.current_dir(sandbox.path("")).args(["serve", "--store", "node", "--listen", "127.0.0.1:0"]);
        let (node, address) = Process::serve(serve.arg("--insecure").env("PENTAD_LOG", "off"));
        let both = Self { sandbox, node, address };
        both.sandbox.done(&["put", "first", "1"]);
        assert_eq!(both.remote(&["put", "first", "1"], b"").code, 0);
        both
    }

    /// Ends the node. Its files are in `node` of the sandbox.
    pub(crate) fn into_files(mut self) -> Sandbox {
        self.node.kill();
        self.sandbox
    }

    pub(crate) fn local(&self, arguments: &[&str], input: &[u8]) -> Ran {
        self.sandbox.run_with(arguments, input)
    }

    pub(crate) fn remote(&self, arguments: &[&str], input: &[u8]) -> Ran {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.current_dir(self.sandbox.path("")).args(["--endpoints", &self.address]).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The command may stop reading before the end of its input.
        drop(child.stdin.take().unwrap().write_all(input));
        let mut ran: Ran = child.wait_with_output().unwrap().into();
        ran.errors = self.as_local(&ran.errors);
        ran.bytes = match String::from_utf8(ran.bytes) {
            Ok(text) => self.as_local(&text).into_bytes(),
            Err(error) => error.into_bytes(),
        };
        ran
    }

    /// Replaces the address of the node in a text, as if it were the directory.
    fn as_local(&self, text: &str) -> String {
        text.replace(&format!("--endpoints {}", self.address), "--store store")
            .replace(&format!("pentad://{}", self.address), "store")
            .replace(&self.address, "store")
    }

    /// Runs a verb on both backends, checks that the results are equal, and returns one.
    pub(crate) fn same(&self, arguments: &[&str]) -> Ran {
        self.same_with(arguments, b"")
    }

    pub(crate) fn same_with(&self, arguments: &[&str], input: &[u8]) -> Ran {
        let (local, remote) = (self.local(arguments, input), self.remote(arguments, input));
        assert_eq!(settled(&remote), settled(&local), "{arguments:?}");
        local
    }
}

/// The parts that must be equal: exit code, output and messages, but not the times of commits.
pub(crate) fn settled(ran: &Ran) -> String {
    let output = match str::from_utf8(&ran.bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => ran.bytes.escape_ascii().to_string(),
    };
    let lines = output.lines().chain(ran.errors.lines()).map(|line| {
        if let Ok(serde_json::Value::Object(mut object)) = serde_json::from_str(line) {
            object.retain(|name, _| !["time", "time_ns", "seconds"].contains(&name.as_str()));
            return serde_json::Value::Object(object).to_string();
        }
        // A line of `log` has the time in its second column. The report of an import ends with times and
        // rates.
        let time = line.split('\t').nth(1).filter(|column| column.ends_with('Z') && column.contains('T'));
        let rates = line.find(" in ").filter(|_| line.ends_with("/s"));
        let line = rates.map_or(line, |at| &line[..at]);
        time.map_or(line.to_owned(), |time| line.replacen(time, "TIME", 1))
    });
    format!("exit {}\n{}", ran.code, lines.collect::<Vec<_>>().join("\n"))
}
