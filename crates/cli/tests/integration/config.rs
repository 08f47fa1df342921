//! Tests settings from a file, as an operator uses them.

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

#[test]
fn every_setting_is_shown_with_where_it_is_from_and_can_be_read_again() {
    let sandbox = Sandbox::new();
    sandbox.write("node.toml", "store = \"n1\"\njoin = [\"a:1\", \"b:2\"]\ninsecure = true\n");
    let shown =
        sandbox.pentad(&["config", "show", "node.toml"]).env("PENTAD_SERVE_LISTEN", "127.0.0.1:9").output();
    let shown = String::from_utf8(shown.unwrap().stdout).unwrap();
    let line = |name: &str| shown.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    assert!(line("store = \"n1\"").ends_with("# node.toml, line 1"), "{shown}");
    assert!(line("join = [\"a:1\",\"b:2\"]").ends_with("# node.toml, line 2"), "{shown}");
    assert!(line("listen = \"127.0.0.1:9\"").ends_with("# PENTAD_SERVE_LISTEN"), "{shown}");
    assert!(line("log-entries-kept = 10000").ends_with("# default"), "{shown}");
    sandbox.write("again.toml", &shown);
    sandbox.done(&["config", "check", "again.toml"]);
}

#[test]
fn f24_a_setting_that_is_none_is_an_error_with_its_line() {
    let sandbox = Sandbox::new();
    sandbox.write("node.toml", "store = \"n1\"\nlisen = \"127.0.0.1:1\"\n");
    for arguments in [&["config", "check", "node.toml"][..], &["serve", "--config", "node.toml"]] {
        let ran = sandbox.run(arguments);
        assert_eq!(ran.code, 2);
        assert_eq!(
            ran.errors,
            "pentad: node.toml, line 2: there is no setting `lisen`; did you mean `listen`?\n"
        );
    }
}

#[test]
fn shells_get_completions() {
    for shell in ["bash", "zsh", "fish"] {
        let ran = Sandbox::new().done(&["completions", shell]);
        assert!(ran.text().contains("snapshot-bytes"), "{shell}");
    }
}

#[test]
fn the_store_of_the_environment_yields_to_options_and_settings() {
    let both = Both::new();
    let run = |store: &str, line: &str| {
        let mut command = both.sandbox.program(env!("CARGO_BIN_EXE_pentad"));
        let ran = Ran::from(command.env("PENTAD_STORE", store).args(line.split(' ')).output().unwrap());
        assert_eq!(ran.code, 0, "{line}: {}", ran.errors);
        ran.text().to_owned()
    };
    let server = format!("pentad://{}", both.address);
    run("own", "put first own");
    run(&server, "put first remote");
    assert_eq!(run(&server, "get first --store own"), "own");
    assert_eq!(run("own", &format!("get first --endpoints {}", both.address)), "remote");
    for line in ["cluster status", "copy own other", "backup saved --store own", "backups saved"] {
        run(&server, line);
    }
    both.sandbox.write("named.toml", "store = \"n1\"\ninsecure = true\nsize-max = \"64 MiB\"\n");
    both.sandbox.write("unnamed.toml", "insecure = true\n");
    assert!(run(&server, "config show named.toml").starts_with("store = \"n1\""));
    assert!(run("own", "config show unnamed.toml").contains("# PENTAD_STORE"));
}

#[test]
fn bound_without_a_value_shows_the_bound() {
    let sandbox = Sandbox::new();
    sandbox.done(&["bound", "64MiB", "--evict"]);
    #[cfg(unix)]
    let _writer = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    assert!(sandbox.done(&["bound"]).text().contains("at most 64.0 MiB; the store then evicts"));
    assert_eq!(sandbox.run(&["bound", "--evict"]).code, 2);
}

/// A bare `pentad bench` put its load on the store that the shell happened to name.
#[test]
fn bench_refuses_the_store_of_the_environment() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.program(env!("CARGO_BIN_EXE_pentad"));
    command.env("PENTAD_STORE", "store").args(["bench", "--rows", "1", "--time", "1ms"]);
    let ran = Ran::from(command.output().unwrap());
    assert!(ran.code == 2 && ran.errors.contains("ignores PENTAD_STORE"), "{ran:?}");
}
