//! Installs the standard libraries and emulators for the other systems, and builds and runs programs with them.

use std::path::{Path, PathBuf};

use super::TESTED;
use crate::error::{Error, Result};
use crate::files::{self, text};
use crate::programs::{self, Program};
use crate::run::Task;
use crate::workspace::Workspace;

pub(super) const MACOS: &str = "aarch64-apple-darwin";
pub(super) const ARM: &str = "aarch64-unknown-linux-gnu";
/// Linux has a linker for this target, and none for the usual one.
pub(super) const WINDOWS: &str = "x86_64-pc-windows-gnu";
pub(super) const WINDOWS_MSVC: &str = "x86_64-pc-windows-msvc";

const QEMU: &str = "qemu-aarch64";

/// Rust's standard library imports this function, and Wine 8 lacks its library.
const PROCESS_PRNG: &str = "unsigned char SystemFunction036(void *, unsigned long);
__declspec(dllexport) int ProcessPrng(void *to, unsigned long long count) { return SystemFunction036(to, count); }";

pub(super) struct Toolchain<'a> {
    workspace: &'a Workspace,
    home: PathBuf,
}

impl<'a> Toolchain<'a> {
    pub(super) fn install(workspace: &'a Workspace) -> Result<Self> {
        Task::program("rustup", &["target", "add", MACOS, ARM, WINDOWS, WINDOWS_MSVC]).run()?;
        Ok(Self { workspace, home: workspace.target().join("platforms") })
    }

    pub(super) fn cargo(&self, target: &str, line: &[&str]) -> Result<Task> {
        let build = self.home.join("build");
        let line =
            [&["cargo"], line, &["--locked", "--target", target, "--target-dir", text(&build)?]].concat();
        let cargo = Task::program("nice", &line).for_cargo().directory(self.workspace.root());
        Ok(cargo.variable("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc"))
    }

    /// Installs the linker and the emulator of a target.
    pub(super) fn emulated(&'a self, target: &'static str) -> Result<Emulated<'a>> {
        Task::program("bash", &[".ci/install", "emulators"]).directory(self.workspace.root()).run()?;
        let system = Emulated { toolchain: self, target };
        let library = self.home.join("wine/drive_c/windows/system32/bcryptprimitives.dll");
        if target == WINDOWS && !library.exists() {
            files::create_directory(&self.home)?;
            system.run(Path::new("wineboot"), &["--init"])?.run()?;
            let source = self.home.join("bcryptprimitives.c");
            files::write(&source, PROCESS_PRNG)?;
            Task::program("x86_64-w64-mingw32-gcc", &["-shared", text(&source)?, "-o", text(&library)?])
                .run()?;
        }
        Ok(system)
    }

    /// Starts a server for Wine that stays until it is idle for five minutes. Debian's default ends after its
    /// last client, and can drop a client that connects at that moment.
    pub(super) fn keep_wine_running(&self) -> Result<()> {
        // Wine's services would keep an inherited pipe open.
        let script = "exec </dev/null >/dev/null 2>&1; wineserver -k; wineserver -w && wineserver -p300 && wine cmd /c exit";
        Task::program("sh", &["-c", script]).variable("WINEPREFIX", text(&self.home.join("wine"))?).run()
    }
}

/// A system under an emulator.
pub(super) struct Emulated<'a> {
    toolchain: &'a Toolchain<'a>,
    target: &'static str,
}

impl Emulated<'_> {
    /// Builds the tests, with an optimised engine.
    pub(super) fn build(&self) -> Result<Vec<Program>> {
        self.programs(&["--profile=test", "--tests", TESTED[0], TESTED[1]])
    }

    /// Builds the command as the README does: unoptimised, and without Lua.
    pub(super) fn command(&self) -> Result<PathBuf> {
        let mut built = self.programs(&["--package=pentad", "--no-default-features"])?;
        Ok(built.pop().ok_or(Error::MissingMetadata("command"))?.path)
    }

    fn programs(&self, selection: &[&str]) -> Result<Vec<Program>> {
        let build = |option| self.toolchain.cargo(self.target, &[&["build", option], selection].concat());
        build("--keep-going")?.run()?;
        let messages = build("--message-format=json")?.answer()?;
        programs::read(messages.as_bytes())
            .map_err(|source| Error::Output { command: "cargo".to_owned(), source })
    }

    /// Runs a test program.
    pub(super) fn task(&self, program: &Program, arguments: &[&str]) -> Result<Task> {
        let task =
            self.run(&program.path, arguments)?.directory(&program.directory).variable("INSTA_UPDATE", "no");
        // The simulations are slow here, and their further seeds run the same code.
        let task = task.variable("PENTAD_SIM_SEED", "0").variable("PROPTEST_CASES", "16");
        // Otherwise the tests would ask cargo for it.
        Ok(task.variable("INSTA_WORKSPACE_ROOT", text(self.toolchain.workspace.root())?))
    }

    pub(super) fn run(&self, program: &Path, arguments: &[&str]) -> Result<Task> {
        let line = [&[text(program)?], arguments].concat();
        Ok(if self.target == ARM {
            let task = Task::program(QEMU, &line).variable("QEMU_LD_PREFIX", "/usr/aarch64-linux-gnu");
            // The default processor signs its return addresses, which is very slow to emulate.
            task.variable("QEMU_CPU", "neoverse-n1").variable("PENTAD_TEST_EMULATOR", QEMU)
        } else {
            let task =
                Task::program("wine", &line).variable("WINEPREFIX", text(&self.toolchain.home.join("wine"))?);
            // Without the overrides, Wine offers to download a browser and .NET.
            task.variable("WINEDLLOVERRIDES", "mscoree,mshtml=")
                .variable("WINEDEBUG", "-all")
                .variable("LC_ALL", "C.UTF-8")
        })
    }
}
