//! A machine for one node: a network namespace, and an ext4 file system on a loop device.
//!
//! Invariant: the test creates machines only inside namespaces of its own, which have no link to the host's
//! network. The kernel removes all links, mounts and processes when the test ends.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The arguments of `unshare` for these namespaces.
const NAMESPACES: [&str; 5] = ["--net", "--mount", "--pid", "--kill-child", "--mount-proc"];
/// Fails unless the kernel and the installed programs can do everything that a machine needs.
const TRIAL: &str = "
    ip link add switch type bridge; ip link add cable type veth peer name plug
    tc qdisc add dev cable root tbf rate 1mbit burst 2k latency 1s; nft add table ip trial
    mount -t tmpfs none /dev/shm; faketime -f +0 true
    xfs_io -V; mkdir disk; mkfs.ext4 -q image 8M; mount -o loop image disk; cc --version";
/// A library that reports eight processors. A node with two threads can hide a stall by going silent.
const EIGHT_PROCESSORS: &str = "
    int sched_getaffinity(int pid, unsigned long bytes, unsigned char *mask) {
        for (unsigned long at = 0; at < bytes; at++) mask[at] = at == 0 ? 0xff : 0;
        return 0;
    }";

/// Runs a shell script in `directory`. Returns its output.
fn shell(directory: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A command that runs its arguments in new namespaces, or the reason why this host cannot have machines.
pub(crate) fn isolated() -> Result<Command, String> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(NAMESPACES);
        command
    };
    let directory = tempfile::tempdir().unwrap();
    match unshare().args(["sh", "-ec", TRIAL]).current_dir(&directory).output() {
        Ok(output) if output.status.success() => Ok(unshare()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ")),
        Err(error) => Err(format!("cannot start unshare: {error}")),
    }
}

#[derive(Debug)]
pub(crate) struct Machine {
    number: usize,
    /// Holds the image of the disk, and its mount point `disk`.
    home: PathBuf,
    /// The error of the wall clock for new processes.
    pub(crate) clock_error_hours: i64,
}

impl Machine {
    /// Creates the switch that connects the clients and all machines.
    pub(crate) fn create_network() {
        let script = "
            test $(ip route show table all | wc -l) = 0; mount -t tmpfs none /run; mount -t tmpfs none /dev/shm
            ip link add switch address 02:00:00:00:00:01 type bridge
            ip addr add 10.0.0.254/24 dev switch; ip link set switch up";
        shell(Path::new("/"), script);
    }

    pub(crate) fn new(number: usize, home: &Path) -> Self {
        let machine = Self { number, home: home.to_owned(), clock_error_hours: 0 };
        let host = machine.host();
        machine.shell(&format!(
            "ip netns add m{number}; ip link add cable{number} type veth peer name plug netns m{number}
             ip link set cable{number} master switch up; ip -n m{number} addr add {host}/24 dev plug
             ip -n m{number} link set plug up; ip -n m{number} link set lo up
             mkfs.ext4 -q -m 0 -b 4096 image 128M; mount -o loop image disk"
        ));
        machine.shell(&format!("echo '{EIGHT_PROCESSORS}' | cc -shared -fPIC -xc - -o processors.so"));
        machine.nft("add table ip faults; add chain ip faults input { type filter hook input priority 0; }");
        machine
    }

    pub(crate) fn host(&self) -> String {
        format!("10.0.0.{}", self.number)
    }

    /// A command that runs `program` on this machine, without a parent process in between.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/m{}", self.number)).arg(program);
        let mut libraries = Vec::new();
        // One of the first members keeps the processors of the host.
        if self.number != 3 {
            libraries.push(self.home.join("processors.so").display().to_string());
        }
        if self.clock_error_hours != 0 {
            // Killed processes leave these files behind, and they would block the next process with the same id.
            self.shell("rm -f /dev/shm/*faketime_*");
            libraries.push(self.shell("faketime -m -f +0 printenv LD_PRELOAD").trim().to_owned());
            command.env("FAKETIME", format!("{:+}h", self.clock_error_hours));
            command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        command.env("LD_PRELOAD", libraries.join(":"));
        command
    }

    /// Drops this share of the packets that arrive from `sender`.
    pub(crate) fn drop_packets(&self, sender: &Self, percent: u64) {
        let (host, last) = (sender.host(), percent - 1);
        self.nft(&format!("add rule ip faults input ip saddr {host} numgen random mod 100 le {last} drop"));
    }

    /// Throttles the link to this machine, so that packets queue for up to a second.
    pub(crate) fn delay_packets(&self) {
        self.shell(&format!(
            "tc qdisc replace dev cable{} root tbf rate 48kbit burst 2k latency 1s",
            self.number
        ));
    }

    /// Blocks all writes to the disk until the result is dropped, or the test is interrupted.
    pub(crate) fn freeze_disk(&self) -> FrozenDisk {
        let script = "trap '' INT; fsfreeze --freeze disk; echo; cat; fsfreeze --unfreeze disk";
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.home).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut frozen = FrozenDisk(command.spawn().unwrap());
        frozen.0.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("the disk is frozen");
        frozen
    }

    /// Gives all free blocks to another file.
    pub(crate) fn fill_disk(&self) {
        self.shell("LC_ALL=C fallocate --length 1G disk/filler 2>&1 | grep 'No space left'");
    }

    /// Stops the file system without writing its page cache or its journal, and mounts it again. No process
    /// may use it.
    pub(crate) fn lose_unsynced_data(&self) {
        // The witness shows that the kernel really loses such data.
        self.shell(
            "echo unsynced > disk/witness; xfs_io -x -c shutdown disk; umount disk; mount -o loop image disk
             test ! -s disk/witness; rm -f disk/witness",
        );
    }

    /// Ends the faults of the link and of the disk. The clock stays wrong.
    pub(crate) fn heal(&self) {
        self.nft("flush chain ip faults input");
        self.shell(&format!("tc qdisc replace dev cable{} root pfifo; rm -f disk/filler", self.number));
    }

    fn nft(&self, commands: &str) {
        self.shell(&format!("nsenter --net=/run/netns/m{} nft '{commands}'", self.number));
    }

    fn shell(&self, script: &str) -> String {
        shell(&self.home, script)
    }
}

/// A shell that thaws the disk at the end of its input.
pub(crate) struct FrozenDisk(Child);

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        assert!(self.0.wait().unwrap().success(), "the disk stays frozen");
    }
}
