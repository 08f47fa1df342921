//! F44: an import into a store that evicts reported a plain success, and a copy blamed another client.

use pentad_engine::{Options, SizeBound};

use crate::follow::{done, serve};
use crate::support::Sandbox;

const ROWS: u64 = 2000;

fn with_rows() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.write("rows.tsv", String::from_iter((0..ROWS).map(|row| format!("{row:04}\t{row:0100}\n"))));
    sandbox
}

fn count(sandbox: &Sandbox, store: &str) -> u64 {
    done(sandbox, store, "scan --count").text().trim().parse().unwrap()
}

#[test]
fn f44_an_import_and_a_copy_say_how_many_entries_were_evicted() {
    let sandbox = with_rows();
    assert_eq!(done(&sandbox, "source", "import rows.tsv").errors, "");
    done(&sandbox, "store", "bound 200kB --evict");
    let (_server, server) = serve(&sandbox, "served", &["--standalone", "--size-max=200kB", "--evict"]);
    let (_node, node) = serve(&sandbox, "node", &["--new-cluster", "--size-max=200kB", "--evict"]);
    for store in ["store", &server, &node] {
        let evicted = || format!("has evicted {} entries", ROWS - count(&sandbox, store));
        assert_eq!(count(&sandbox, store), 0);
        // All rows would fit into one batch, which exceeds the bound.
        let imported = done(&sandbox, store, "import rows.tsv --batch 5000");
        assert!(imported.errors.contains(&evicted()), "{store}: {}", imported.errors);

        done(&sandbox, store, "del --prefix= --yes");
        let mut copy = sandbox.program(env!("CARGO_BIN_EXE_pentad"));
        let copied = crate::run::Ran::from(copy.args(["copy", "source", store]).output().unwrap());
        assert_eq!(copied.code, 3);
        assert!(copied.errors.contains(&evicted()), "{store}: {}", copied.errors);
        assert!(!copied.errors.contains("another client"), "{store}: {}", copied.errors);
    }
}

#[test]
fn f44_an_import_beside_another_writer_says_that_the_store_evicts() {
    let sandbox = with_rows();
    let options = Options::new().shared(true).size_bound(SizeBound::evicting(200_000));
    let _leader = options.open(sandbox.path("store")).unwrap();
    let errors = done(&sandbox, "store", "import rows.tsv --batch 100").errors;
    assert!(errors.contains("may have evicted"), "{errors}");
}
