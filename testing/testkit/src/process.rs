//! A child process that ends with its test.

use std::io::{self, BufRead as _, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A command that starts the running test program again. qemu cannot start a program without a second qemu.
pub fn this_program() -> Command {
    let program = std::env::current_exe().unwrap();
    let Some(emulator) = std::env::var_os("PENTAD_TEST_EMULATOR") else { return Command::new(program) };
    let mut command = Command::new(emulator);
    command.arg(program);
    command
}

/// The path of a program that cargo builds beside the tests, such as `pentad` or `examples/anywhere`.
pub fn built_program(name: &str) -> PathBuf {
    // The running test is `PROFILE/build/PACKAGE/HASH/out/NAME`.
    let test = std::env::current_exe().unwrap();
    test.ancestors().nth(5).unwrap().join(name)
}

/// A child process. Dropping it kills the process, also after a failed assertion.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts `command`.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }

    /// Starts a `pentad serve` without `--json`, and waits until it listens. Also returns its address.
    pub fn serve(command: &mut Command) -> (Self, String) {
        let mut process = Self::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped())).unwrap();
        let line = process.first_line();
        let Some(address) = line.trim_end().strip_prefix("listening on ") else {
            panic!("{command:?} printed {line:?} instead of its address");
        };
        (process, address.to_owned())
    }

    /// Waits for the first line of the piped output. The line is empty if the process ends without one.
    pub fn first_line(&mut self) -> String {
        let mut output = self.0.stdout.take().expect("the output is piped");
        let reader = std::thread::spawn(move || {
            let mut line = String::new();
            BufReader::new(&mut output).read_line(&mut line).unwrap();
            (line, output)
        });
        crate::until("the process prints a line", || reader.is_finished());
        let (line, output) = reader.join().unwrap();
        self.0.stdout = Some(output);
        line
    }

    /// Kills the process with SIGKILL, unless it has ended, and waits for it.
    pub fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
