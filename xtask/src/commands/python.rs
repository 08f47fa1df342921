//! Lints all Python files of the repository. Builds and installs the wheel of the package, and runs its tests.
//!
//! Invariant: nothing is installed outside `target/python`. Pip downloads the tools and NumPy.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::commands::build;
use crate::error::{Error, Result};
use crate::run::{Task, quoted};
use crate::tidy::Tree;
use crate::workspace::Workspace;
use crate::workspaces;

/// Where the package lives.
pub(super) const HOME: &str = "bindings/python";
/// The oldest version of Python that has buffers in its stable ABI.
const OLDEST: &str = "3.11";

/// The variable that names the program `pentad` to the tests. If it is not set, the program is built.
const COMMAND: &str = "PENTAD_COMMAND";

/// With this variable, an engine with debug assertions uses only POSIX calls.
pub(super) const POSIX: &str = "PENTAD_TEST_POSIX";

pub(super) const PYTHON: &str = if cfg!(windows) { "python" } else { "python3" };

/// Which Python, and what to do.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The interpreter to build and test with
    #[arg(long, value_name = "PROGRAM", default_value = PYTHON)]
    python: String,
    /// Compare with other stores for Python instead of testing; the machine should be idle
    #[arg(long)]
    bench: bool,
    /// Only build the package, unoptimised, and install it into target/python/environment
    #[arg(long, conflicts_with_all = ["bench", "others"])]
    build: bool,
    /// Build buckets into the package, and test on one too; compiling them takes minutes
    #[arg(long, conflicts_with = "bench")]
    bucket: bool,
    /// Handed to pytest, or to the comparison, as they are
    #[arg(last = true, value_name = "ARGUMENTS")]
    others: Vec<String>,
}

/// Runs the lints and all tests.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(
        workspace,
        &Arguments {
            python: PYTHON.to_owned(),
            bench: false,
            build: false,
            bucket: false,
            others: Vec::new(),
        },
    )
}

/// Runs the tests of worker processes with the calls that macOS uses.
pub(super) fn with_posix_calls(workspace: &Workspace) -> Result<String> {
    let tests = workspace.cargo(&["xtask", "python", "--", "-k", "spawn or posix"]).variable(POSIX, "1");
    Ok(tests.run_tests()?.note())
}

/// Builds the package, and tests or measures it.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let home = workspace.root().join(HOME);
    let environment = Environment::at(&workspace.target().join("python/environment"), &arguments.python)?;
    environment.install(&home, &["--group", "test"])?;
    if !arguments.bench && !arguments.build {
        lint(workspace, &environment)?;
    }
    build(workspace, &environment, arguments)?;
    if arguments.build {
        return Ok(format!("installed for {}", environment.python.display()));
    }
    let others: Vec<&str> = arguments.others.iter().map(String::as_str).collect();
    if arguments.bench {
        environment.install(&home, &["--group", "bench"])?;
        environment.run(&home, &[&["bench/compare.py"], &others[..]].concat()).run()?;
        environment.run(&home, &["bench/cache.py"]).run()?;
        return Ok("measured".to_owned());
    }
    // The types are those of the compiled module.
    environment.run(&home, &["-m", "mypy.stubtest", "--mypy-config-file=pyproject.toml", "pentad"]).run()?;
    // The tests of the network run nodes.
    let command = build::command(workspace, COMMAND)?;
    // `-ra` names the skipped tests.
    let tests = environment.run(&home, &[&["-m", "pytest", "-ra", "--color=no"], &others[..]].concat());
    Ok(tests.variable(COMMAND, &command).run_tests()?.note())
}

/// Checks the formatting, the lints and the types of every Python file that git tracks or would add.
fn lint(workspace: &Workspace, environment: &Environment) -> Result<()> {
    let tree = Tree::of_git(workspace.root())?;
    let files = Vec::from_iter(tree.files().filter(|file| file.is_python()).map(|file| file.path.as_str()));
    let cache = format!("--cache-dir={}", text(&workspace.target().join("python/mypy"))?);
    let tools: [&[&str]; 3] = [
        &["ruff", "format", "--no-cache", "--check"],
        &["ruff", "check", "--no-cache"],
        &["mypy", "--config-file=bindings/python/pyproject.toml", &cache],
    ];
    for tool in tools {
        environment.run(workspace.root(), &[&["-m"], tool, &files].concat()).run()?;
    }
    Ok(())
}

/// Builds the wheel with pip, as users do, and installs it. The unoptimised build also runs clippy.
fn build(workspace: &Workspace, environment: &Environment, arguments: &Arguments) -> Result<()> {
    let (home, wheels) = (workspace.root().join(HOME), workspace.target().join("python/wheels"));
    // An older wheel must not be installed in the place of the new one.
    if wheels.exists() {
        fs::remove_dir_all(&wheels).map_err(|source| Error::File { path: wheels.clone(), source })?;
    }
    let (from, to) = (text(&home)?, text(&wheels)?);
    let wheel = ["-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", &to, &from];
    if arguments.bench {
        environment.run(&home, &wheel).run()?;
    } else {
        let mut options =
            Vec::from_iter(workspaces::shared_build(workspace)?.iter().map(|option| quoted(option)));
        if arguments.bucket {
            options.push("--features=object".to_owned());
        }
        if env::var_os(POSIX).is_some() {
            options.push("--config=profile.dev.package.pentad-engine.debug-assertions=true".to_owned());
        }
        let settings = format!("--config-settings=maturin.build-args=--profile=dev {}", options.join(" "));
        environment.run(&home, &[&wheel[..], &[&settings]].concat()).for_cargo().with_clippy().run()?;
    }
    let install = ["-m", "pip", "install", "--quiet", "--force-reinstall", "--no-index", "--no-deps"];
    environment.run(&home, &[&install[..], &["--find-links", &to, "pentad"]].concat()).run()
}

/// A virtual environment.
pub(super) struct Environment {
    pub(super) python: PathBuf,
}

impl Environment {
    /// The environment in `directory`, which is made by `python` if it is missing.
    pub(super) fn at(directory: &Path, python: &str) -> Result<Self> {
        let is_new_enough = "import sys; print(sys.version_info >= (3, 11))";
        let answer = Task::program(python, &["-c", is_new_enough]).answer();
        if !answer.as_deref().is_ok_and(|answer| answer.trim() == "True") {
            let requirement = format!("Python {OLDEST} or later (`{python}`)");
            return Err(Error::Missing {
                requirement,
                remedy: "install it, or name one with --python".to_owned(),
            });
        }
        let name = if cfg!(windows) { "Scripts/python.exe" } else { "bin/python" };
        let inside = directory.join(name);
        if !inside.exists() {
            Task::program(python, &["-m", "venv", &text(directory)?]).run()?;
        }
        Ok(Self { python: inside })
    }

    /// A command of the environment's interpreter.
    pub(super) fn run(&self, home: &Path, arguments: &[&str]) -> Task {
        Task::program(&self.python, arguments).directory(home)
    }

    /// Installs packages that `pyproject.toml` names.
    pub(super) fn install(&self, home: &Path, packages: &[&str]) -> Result<()> {
        // Groups came with pip 25.1.
        self.run(home, &["-m", "pip", "install", "--quiet", "--upgrade", "pip>=25.1"]).run()?;
        self.run(home, &[&["-m", "pip", "install", "--quiet"], packages].concat()).run()
    }
}

/// A path as an argument.
pub(super) fn text(path: &Path) -> Result<String> {
    let path = env::current_dir()
        .map(|directory| directory.join(path))
        .map_err(|source| Error::File { path: path.to_owned(), source })?;
    path.to_str().map(str::to_owned).ok_or(Error::MissingMetadata("path that is UTF-8"))
}
