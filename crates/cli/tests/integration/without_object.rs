//! A build without object storage refuses URLs, and does not take them for directories.

use std::process::Command;

use crate::run::Ran;
use crate::support::Sandbox;

#[test]
fn a_url_is_refused_with_the_feature_that_it_needs() {
    let own = (!cfg!(feature = "object")).then(|| env!("CARGO_BIN_EXE_pentad").into());
    let Some(program) = own.or_else(|| std::env::var_os("PENTAD_WITHOUT_BUCKETS")) else {
        return pentad_testkit::skip(
            "without_object",
            "this build has buckets, and PENTAD_WITHOUT_BUCKETS names no other",
        );
    };
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "v"]);
    let url = "s3://id:secret@bucket/a";
    for (store, arguments) in [
        (url, &["put", "k", "v"][..]),
        (url, &["get", "k"]),
        (url, &["verify"]),
        (url, &["compact"]),
        (url, &["backup", "saved"]),
        (url, &["restore", "saved"]),
        ("store", &["export", url]),
        ("store", &["backup", url]),
        ("store", &["backups", url]),
        ("new", &["import", url]),
        ("new", &["restore", url]),
        ("store", &["backup", "saved", "--encryption-key-file", "key"]),
        ("store", &["key", "new", "key"]),
    ] {
        let mut command = Command::new(&program);
        command.current_dir(sandbox.path("")).args(["--store", store]).args(arguments);
        let ran = Ran::from(command.output().unwrap());
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.errors.contains("--features s3") && !ran.errors.contains("secret"), "{ran:?}");
    }
    assert_eq!(std::fs::read_dir(sandbox.path("")).unwrap().count(), 1);
}
