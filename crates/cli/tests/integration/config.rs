//! Tests settings from a file, as an operator uses them.

use std::path::Path;

use crate::support::Sandbox;

#[test]
fn the_settings_that_come_along_are_fine() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/pentad.toml");
    let ran = Sandbox::new().done(&["config", "check", path.to_str().unwrap()]);
    assert!(ran.text().ends_with("pentad.toml is valid\n"));
}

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
