//! Tokens and keys reach no output, and no file that others can read.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use pentad_client::security::Token;
use pentad_testkit::free_address;

use super::certs::{Certs, done, errors, refused};
use crate::cluster::processes::{Processes, pentad_at};

/// Regression: `--token-file "$TOKEN"` printed the token in its error, and so did every other option, variable
/// and setting.
#[test]
fn a_secret_in_the_wrong_place_is_refused_and_not_printed() {
    let certs = Certs::new();
    let (token, key) =
        (Token::draw().unwrap().reveal(), fs::read_to_string(certs.path("node/node.key")).unwrap());
    let address = free_address();
    for (secret, part) in [(&token, &token[24..40]), (&key, key.lines().nth(2).unwrap())] {
        fs::write(certs.path("pentad.toml"), format!("store = 's'\ninsecure = true\nhttp = {secret:?}\n"))
            .unwrap();
        for line in [
            "--certs client --endpoints ADDRESS --token-file SECRET get k",
            "--certs client --endpoints ADDRESS --token-file=SECRET get k",
            "--certs client --endpoints ADDRESS --token SECRET get k",
            "--certs SECRET --endpoints ADDRESS get k",
            "--endpoints SECRET get k",
            "--store SECRET put k v",
            "--store s get k SECRET",
            "--store s --wait SECRET get k",
            "certs ca SECRET",
            "serve --store s --config SECRET",
            "config show pentad.toml",
            "PENTAD_TOKEN_FILE=SECRET --certs client --endpoints ADDRESS get k",
            "PENTAD_CERTS=SECRET --endpoints ADDRESS get k",
            "PENTAD_SERVE_CERTS=SECRET serve --store s",
            "PENTAD_SERVE_CONFIG=SECRET serve --store s",
        ] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
            for word in
                line.split(' ').map(|word| word.replace("ADDRESS", &address).replace("SECRET", secret))
            {
                match word.split_once('=').filter(|_| word.starts_with("PENTAD_")) {
                    Some((name, value)) => command.env(name, value),
                    None => command.arg(&word),
                };
            }
            let output = command.current_dir(certs.path("")).output().unwrap();
            let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), errors(&output));
            assert!(!output.status.success() && !printed.contains(part), "{line}: {printed}");
        }
    }
    let unread = |name| pentad_at(&address, &["--certs", &certs.client(), "--token-file", name, "get", "k"]);
    assert!(!errors(&unread("hunter2")).contains("hunter2"));
    refused(&unread("absent.token"), "cannot read absent.token");

    let mut put = Command::new(env!("CARGO_BIN_EXE_pentad"));
    done(
        &put.arg("--store")
            .arg(certs.path("store"))
            .args(["put", "a value may be a token", &token])
            .output()
            .unwrap(),
    );
}

/// A token for a prefix could not read its leases, and a token that may only write changed the type of a table.
#[test]
fn f47_a_limited_token_sees_its_leases_and_changes_no_key_type() {
    let certs = Certs::new();
    let mut cluster = Processes::with_certs(certs.path("node"));
    cluster.add(&["--new-cluster"]);
    let admin = |line: &str| done(&cluster.pentad(&Vec::from_iter(line.split(' '))));
    admin("put --table t --key-type u8 1 2");
    admin("put shop/tea green");
    let client = certs.client();
    let limited = |rights: &str, line: &[&str]| {
        let token = certs.path(&rights.replace([' ', '/'], "_"));
        admin(&format!("token create {rights} --out {}", token.display()));
        let access = ["--certs", &client, "--token-file", token.to_str().unwrap()];
        pentad_at(&cluster.endpoints(), &[&access[..], line].concat())
    };
    admin("put kshop/stale 12345678 --namespace etcd-leases");
    let exported = limited("--scope read --prefix shop/", &["export", "-", "--format=csv", "--prefix=shop/"]);
    assert_eq!((&*done(&exported), &*exported.stderr), ("key,value\nshop/tea,green\n", &b""[..]));

    let rows = certs.path("rows.jsonl");
    fs::write(&rows, r#"{"namespace":"pentad-tables","key_base64":"/3QA","value":"i8"}"#).unwrap();
    refused(&limited("--scope write", &["import", rows.to_str().unwrap()]), "cannot check the key type");
    assert_eq!(admin("scan --table t"), "1\t2\n");
}

/// Regression: the manual saved a token with `> FILE`, which every user could then read.
#[test]
fn only_its_owner_can_read_a_saved_token() {
    let certs = Certs::new();
    let mut cluster = Processes::with_certs(certs.path("node"));
    cluster.add(&["--new-cluster"]);
    let mode = |name| fs::metadata(certs.path(name)).unwrap().permissions().mode() & 0o777;
    let (file, unmade) = (certs.path("saved"), certs.path("unmade"));
    let (file, unmade) = (file.to_str().unwrap(), unmade.to_str().unwrap());
    let create = |out| ["token", "create", "--scope", "read", "--out", out];
    let printed = done(&cluster.pentad(&create(file)));
    let token = fs::read_to_string(file).unwrap();
    assert!(mode("saved") == 0o600 && !printed.contains(token.trim()), "{printed}");
    refused(&cluster.pentad(&create(file)), "name a new file");
    assert_eq!(done(&cluster.pentad(&["token", "list"])).lines().count(), 1);

    let as_reader = ["--certs", &certs.client(), "--token-file", file];
    refused(&pentad_at(&cluster.endpoints(), &[&as_reader[..], &create(unmade)].concat()), "lacks the scope");
    assert!(!certs.path("unmade").exists());
    assert!(!done(&cluster.pentad(&["token", "revoke", token.trim()])).contains(&token[24..40]));
    assert_eq!(done(&cluster.pentad(&["token", "list"])), "");

    let redirected = File::create(certs.path("redirected")).unwrap();
    redirected.set_permissions(Permissions::from_mode(0o644)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.arg("--certs").arg(certs.path("node")).args(["--endpoints", &cluster.endpoints()]);
    done(&command.args(["token", "create", "--scope", "read"]).stdout(redirected).output().unwrap());
    assert_eq!(mode("redirected"), 0o600);

    // Others may have opened a file that is not new.
    let appended = File::options().append(true).open(certs.path("redirected")).unwrap();
    appended.set_permissions(Permissions::from_mode(0o644)).unwrap();
    refused(&command.stdout(appended).output().unwrap(), "use --out FILE");
    assert_eq!(done(&cluster.pentad(&["token", "list"])).lines().count(), 1);
}
