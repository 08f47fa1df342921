//! Tests which source wins, and the messages for invalid settings.

use clap::Parser as _;

use super::*;
use crate::args::{ServeArgs, Verb};

fn served(typed: &[&str], file: &str, variables: &[(&str, &str)]) -> Result<(Arguments, ServeArgs)> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.toml");
    std::fs::write(&path, file).unwrap();
    let mut line: Vec<OsString> = ["pentad", "serve", "--config"].map(OsString::from).to_vec();
    line.push(path.into());
    line.extend(typed.iter().map(OsString::from));
    let variables: Vec<_> = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
    let mut arguments = Arguments::parse_from(command_line(line, &variables)?);
    match std::mem::replace(&mut arguments.verb, Verb::Verify) {
        Verb::Serve(serve) => Ok((arguments, serve)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn options_override_the_environment_which_overrides_the_file() {
    let file = "store = \"n1\"\nlisten = \"127.0.0.1:1\"\nhttp = \"127.0.0.1:2\"\nsnapshot-bytes = 3\ninsecure = true\nwait = true\n";
    let variables = [
        ("PENTAD_SERVE_LISTEN", "127.0.0.1:4"),
        ("PENTAD_SERVE_HTTP", "127.0.0.1:5"),
        ("PENTAD_SERVE_WAIT", "false"),
    ];
    let (global, serve) = served(&["--http", "127.0.0.1:6"], file, &variables).unwrap();
    assert_eq!(global.global.store().unwrap(), Path::new("n1"));
    assert_eq!((&*serve.listen, serve.http.as_deref()), ("127.0.0.1:4", Some("127.0.0.1:6")));
    assert_eq!((serve.snapshot_bytes, serve.log_entries_kept), (3, 10_000));
    assert!(serve.insecure && !serve.wait);
}

#[test]
fn an_option_may_need_what_the_file_has() {
    let (_, serve) =
        served(&["--learner", "--store", "n2"], "store = \"n1\"\njoin = \"a:1\"\n", &[]).unwrap();
    assert!(serve.learner && serve.join == ["a:1"]);
}

#[test]
fn f24_a_value_that_serve_refuses_is_named_with_its_place() {
    let refused = |file, variables| served(&[], file, variables).unwrap_err().to_string();
    let said = refused("\nsnapshot-bytes = 0\n", &[]);
    assert!(said.contains("node.toml, line 2: invalid value '0' for '--snapshot-bytes <BYTES>'"), "{said}");
    let said = refused("", &[("PENTAD_SERVE_LOG", "loud")]);
    assert!(said.starts_with("PENTAD_SERVE_LOG: invalid value 'loud'"), "{said}");
    let said = refused("join = \"a:1\"\nwait = true\n", &[]);
    assert!(said.contains("cannot be used with") && said.contains("node.toml, line "), "{said}");
}

#[test]
fn other_verbs_are_left_alone() {
    let line: Vec<OsString> = ["pentad", "get", "serve"].map(OsString::from).to_vec();
    let variables = [("PENTAD_SERVE_NONSENSE".into(), "1".into())];
    assert_eq!(command_line(line.clone(), &variables).unwrap(), line);
}
