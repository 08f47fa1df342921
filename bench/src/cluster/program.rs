//! Another process: started, spoken to line by line, ended with its handle.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use super::load::failed;
use crate::error::{Error, Result};

/// How long a process may take to end by itself.
const END_MAX: Duration = Duration::from_secs(15);

/// A running process.
#[derive(Debug)]
pub(super) struct Program {
    path: PathBuf,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    /// Whether it ends by itself when nobody is there to tell it more.
    listens: bool,
}

impl Program {
    /// Starts this program again with these arguments.
    pub(super) fn again(arguments: &[&str]) -> Result<Self> {
        let path = std::env::current_exe()
            .map_err(|error| Error::System { what: "the path of this program", reason: error.to_string() })?;
        let mut program = Self::start(&path, arguments)?;
        program.listens = true;
        Ok(program)
    }

    /// Starts a program, which is killed in the end: its data is nobody's any more then.
    pub(super) fn start(path: &Path, arguments: &[&str]) -> Result<Self> {
        let mut command = Command::new(path);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(Error::file(path))?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let stdout = BufReader::new(stdout.expect("it is a pipe"));
        Ok(Self { path: path.to_owned(), child, stdin, stdout, listens: false })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a line.
    pub(super) fn tell(&mut self, line: &str) -> Result<()> {
        let path = &self.path;
        let Some(stdin) = &mut self.stdin else { return Err(self.ended()) };
        writeln!(stdin, "{line}").and_then(|()| stdin.flush()).map_err(Error::file(path))
    }

    /// Waits for a line.
    pub(super) fn hear(&mut self) -> Result<String> {
        let mut line = String::new();
        self.stdout.read_line(&mut line).map_err(Error::file(&self.path))?;
        if line.is_empty() {
            return Err(self.ended());
        }
        Ok(line.trim_end().to_owned())
    }

    fn ended(&self) -> Error {
        Error::System {
            what: "a process of the cluster",
            reason: format!("{} ended before it should; what it said stands above", self.path.display()),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.stdin.take());
        if !self.listens {
            // It may have ended in this moment.
            self.child.kill().unwrap_or_default();
        }
        let begun = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) {
            if begun.elapsed() > END_MAX {
                self.child.kill().unwrap_or_default();
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        drop(self.child.wait());
    }
}

/// Ports that nobody listens on in this moment.
pub(super) fn free_ports(count: usize) -> Result<Vec<u16>> {
    let bound: std::io::Result<Vec<TcpListener>> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    let bound = bound.map_err(failed("find a port"))?;
    bound.iter().map(|socket| Ok(socket.local_addr().map_err(failed("find a port"))?.port())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_process_says_is_heard_and_its_end_is_an_error() {
        let mut program = Program::start(Path::new("/bin/cat"), &[]).unwrap();
        program.tell("a line").unwrap();
        assert_eq!(program.hear().unwrap(), "a line");
        program.stdin = None;
        assert!(program.hear().is_err() && program.tell("more").is_err());
    }
}
