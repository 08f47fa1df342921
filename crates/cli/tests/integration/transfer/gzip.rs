//! Imports and exports of gzip.

use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use crate::support::Sandbox;

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// `out.jsonl.gz` got plain text without a word.
#[test]
fn an_export_is_compressed_as_its_name_says_or_refused() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    sandbox.done(&["export", "out.csv.gz"]);
    let mut text = Vec::new();
    GzDecoder::new(&*sandbox.read("out.csv.gz")).read_to_end(&mut text).unwrap();
    assert_eq!(text, sandbox.done(&["export", "-", "--format", "csv"]).bytes);
    for line in ["export o.jsonl.zst", "export o.XZ", "export o.csv.br", "export o.tar.gz"] {
        let words = Vec::from_iter(line.split(' '));
        assert_eq!(sandbox.run(&words).code, 2, "{line}");
        assert!(!sandbox.path(words[1]).exists());
    }
}

#[test]
fn an_import_goes_by_the_content() {
    let rows = "a\t1\nb\t2\n";
    let members = [gzip("a\t1\nb"), gzip(""), gzip("\t2\n")].concat();
    for (line, bytes) in [
        ("import r.tsv.gz", &*members),
        ("import r.tsv.gz --exact", &members),
        ("import r.tsv", &members),
        ("import - --format tsv", &members),
        ("import old.tsv.gz", rows.as_bytes()),
    ] {
        let sandbox = Sandbox::new();
        let words = Vec::from_iter(line.split(' '));
        sandbox.write(words[1], bytes);
        assert_eq!(sandbox.run_with(&words, bytes).code, 0, "{line}");
        assert_eq!(sandbox.done(&["scan"]).text(), rows, "{line}");
    }
}

#[test]
fn values_and_exact_rows_are_not_unpacked() {
    let sandbox = Sandbox::new();
    sandbox.run_with(&["put", "k"], &gzip("v"));
    assert_eq!(sandbox.done(&["get", "k"]).bytes, gzip("v"));
    sandbox.run_with(&["import", "-", "--format", "tsv", "--exact"], b"\x1f\x8b\tv\n");
    assert_eq!(sandbox.done(&["get", r"\x1f\x8b"]).text(), "v");
}

#[test]
fn truncated_and_damaged_gzip_is_refused() {
    let whole = gzip("a\t1\nb\t2\n");
    let mut damaged = whole.clone();
    damaged[whole.len() - 11] ^= 1;
    let cuts = [2, 12, whole.len() - 10, whole.len() - 1].map(|end| (&whole[..end], "is truncated"));
    for (bytes, reason) in cuts.into_iter().chain([(&*damaged, "is damaged")]) {
        let sandbox = Sandbox::new();
        sandbox.write("r.tsv.gz", bytes);
        let ran = sandbox.run(&["import", "r.tsv.gz"]);
        assert!(ran.code == 2 && ran.errors.contains(reason), "{ran:?}");
        assert!(!sandbox.path("store").exists());
        assert_eq!(sandbox.run_with(&["import", "-", "--format", "tsv"], bytes).code, 2);
    }
}

/// A failed program leaves such a file, and its import succeeded with no rows.
#[test]
fn f47_an_empty_file_is_no_gzip_and_no_json() {
    let sandbox = Sandbox::new();
    for (name, bytes, reason) in [
        ("a.jsonl.gz", &b""[..], "is truncated"),
        ("b.txt.gz", b"\x1f", "is truncated"),
        ("c.json", b"\n", "not JSON"),
    ] {
        sandbox.write(name, bytes);
        let ran = sandbox.run(&["import", name]);
        assert!(ran.code == 2 && ran.errors.contains(reason), "{ran:?}");
    }
    assert_eq!(sandbox.run(&["import", "c.json", "--format", "consul"]).code, 2);
    sandbox.done(&["import", "c.json", "--format", "jsonl"]);
}

/// The check for other compressors refused these exports of existing scripts.
#[test]
fn a_named_format_and_a_directory_are_exported_despite_their_extensions() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    assert!(sandbox.done(&["export", "o.zst", "--format", "tsv"]).errors.contains("will not be compressed"));
    assert_eq!(sandbox.read("o.zst"), b"key\tvalue\na\t1\n");
    sandbox.done(&["export", "shop.com.br"]);
    assert_eq!(sandbox.read("shop.com.br/a"), b"1");
}

#[test]
fn zeros_after_the_last_member_are_padding() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "v"]);
    sandbox.done(&["export", "rows.csv.gz"]);
    let member = sandbox.read("rows.csv.gz");
    for zeros in [1, 100_000] {
        sandbox.done(&["del", "k"]);
        sandbox.write("padded.csv.gz", [&member[..], &vec![0; zeros]].concat());
        sandbox.done(&["import", "padded.csv.gz"]);
        assert_eq!(sandbox.done(&["get", "k"]).bytes, b"v");
    }
    sandbox.write("hole.csv.gz", [&member[..], &[0; 50], &member].concat());
    assert_eq!(sandbox.run(&["import", "hole.csv.gz"]).code, 2);
}
