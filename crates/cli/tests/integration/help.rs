//! The texts of `--help` promise formats, schemas and exit codes, so they must only change on purpose.

use crate::support::Sandbox;

#[test]
fn help_says_what_can_be_done() {
    insta::assert_snapshot!("help", Sandbox::new().done(&["--help"]).text());
}

/// Regression: all builds between two releases had the same `--version`.
#[test]
fn the_version_names_the_commit_if_the_build_knows_it() {
    let git = |arguments: &[&str]| {
        let output = std::process::Command::new("git").args(arguments).output().ok();
        output
            .filter(|output| output.status.success())
            .map(|output| String::from_utf8(output.stdout).unwrap())
    };
    let given = option_env!("PENTAD_COMMIT").filter(|commit| !commit.is_empty()).map(str::to_owned);
    let checked_out =
        git(&["ls-files", "--error-unmatch", "build.rs"]).and(git(&["rev-parse", "--short=7", "HEAD"]));
    let commit = given.or(checked_out).map(|commit| format!(" ({})", commit.trim())).unwrap_or_default();
    let expected = format!("pentad {}{commit}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(Sandbox::new().done(&["--version"]).text().to_string(), expected);
}

#[test]
fn every_verb_has_help() {
    let sandbox = Sandbox::new();
    let help = sandbox.done(&["--help"]).text().to_string();
    let list = help.lines().skip_while(|line| *line != "Verbs:").skip(1);
    let verbs: Vec<&str> = list.map_while(|line| line.split_whitespace().next()).collect();
    assert!(verbs.contains(&"get"), "{help}");
    for verb in verbs.into_iter().filter(|verb| *verb != "help") {
        insta::assert_snapshot!(format!("help_{verb}"), sandbox.done(&[verb, "--help"]).text());
    }
}

#[test]
fn a_command_that_makes_no_sense_is_a_usage_error() {
    let sandbox = Sandbox::new();
    for arguments in
        [&["frobnicate"][..], &[], &["get"], &["scan", "--limit", "few"], &["import", "--batch", "0", "-"]]
    {
        let ran = sandbox.run(arguments);
        assert_eq!(ran.code, 2, "{arguments:?}");
        assert!(!ran.errors.is_empty());
    }
}

/// `set` led to `get`, and `list` and `rm` led nowhere.
#[test]
fn the_verbs_of_other_programs_lead_to_ours() {
    let sandbox = Sandbox::new();
    for (typed, verb) in [("set", "put"), ("list", "scan"), ("rm", "del"), ("SET", "put")] {
        let ran = sandbox.run(&[typed, "k", "v"]);
        assert!(ran.code == 2 && ran.errors.contains(&format!("exists: '{verb}'")), "{ran:?}");
    }
    assert!(!sandbox.run(&["cluster", "rm"]).errors.contains("'del'"));
}
