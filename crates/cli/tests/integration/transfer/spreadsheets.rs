//! Imports rows as spreadsheets, editors and other systems save them. The entries are the same as from a
//! clean file, or the import names the cause and creates no store.

use crate::support::Sandbox;

/// A clean table. All other files must give the same entries.
const CLEAN: &str = "key,value\ntea,3\ncafé,\"x, y\"\nsalt,9\n";
const ENTRIES: &str = "café\tx, y\nsalt\t9\ntea\t3\n";

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

/// The contents of a store after the import of this file.
fn entries(name: &str, contents: &[u8], options: &[&str]) -> String {
    let sandbox = Sandbox::new();
    sandbox.write(name, contents);
    sandbox.done(&[&["import", name], options].concat());
    sandbox.done(&["scan"]).text().to_owned()
}

/// The message for a refused file. No store may be created.
pub(crate) fn refusal(name: &str, contents: &[u8], options: &[&str]) -> String {
    let sandbox = Sandbox::new();
    sandbox.write(name, contents);
    let ran = sandbox.run(&[&["import", name], options].concat());
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(!sandbox.path("store").exists(), "{name} left a store: {}", ran.errors);
    assert!(ran.errors.contains("nothing was imported"), "{}", ran.errors);
    ran.errors
}

#[test]
fn a_table_gives_the_same_entries_however_it_was_saved() {
    let semicolons = "Key;Value\ntea;3\ncafé;\"x, y\"\nsalt;9\n";
    let tabs = "key\tvalue\r\ntea\t3\r\ncafé\t\"x, y\"\r\nsalt\t9\r\n";
    for (form, contents) in [
        ("clean", CLEAN.as_bytes().to_vec()),
        ("mark", format!("\u{feff}{CLEAN}").into()),
        ("titles", format!("Report\nof today,\n,\n{CLEAN}").into()),
        ("empty column", CLEAN.replace('\n', ",\n").into()),
        ("UTF-16 with a mark", utf16(&format!("\u{feff}{CLEAN}"), u16::to_be_bytes)),
        ("Unicode text of Excel", utf16(&format!("\u{feff}{tabs}"), u16::to_le_bytes)),
        ("Windows", CLEAN.replace('\n', "\r\n").into()),
        ("old Mac", CLEAN.replace('\n', "\r").into()),
        ("two systems", CLEAN.replacen('\n', "\r\n", 2).into()),
        ("cut newline", CLEAN.trim_end().into()),
        ("blank lines", format!("\n{}\n  \n\n", CLEAN.replace("salt", "\nsalt")).into()),
        ("empty rows", format!("{CLEAN},\n,\n").into()),
        ("semicolons", semicolons.into()),
        ("declared", format!("sep=;\r\n{semicolons}").into()),
        ("order", "VALUE,Key\n3,tea\n\"x, y\",café\n9,salt\n".into()),
    ] {
        assert_eq!(entries("in.CSV", &contents, &[]), ENTRIES, "{form}");
    }
    let unmarked = utf16(CLEAN, u16::to_le_bytes);
    assert!(refusal("in.csv", &unmarked, &[]).contains("--encoding utf-16le"));
    assert_eq!(entries("in.csv", &unmarked, &["--encoding", "utf-16le"]), ENTRIES);
    let latin: Vec<u8> = CLEAN.chars().map(|character| u8::try_from(character).unwrap()).collect();
    assert_eq!(entries("in.csv", &latin, &["--encoding", "windows-1252"]), ENTRIES);
}

#[test]
fn lines_with_tabs_and_lines_of_json_give_the_same_entries_too() {
    let tabs = "tea\t3\ncafé\tx, y\nsalt\t9\n";
    let json = "{\"key\":\"tea\",\"value\":\"3\"}\n{\"key\":\"café\",\"value\":\"x, y\"}\n{\"key\":\"salt\",\"value\":\"9\"}\n";
    let array = format!("[{}]", json.trim_end().replace('\n', ","));
    for (name, text) in [
        ("in.tsv", tabs),
        ("in.tsv", &format!("{tabs}\n \n")),
        ("in.tsv", "Stock\t\nKey\tValue\ntea\t3\ncafé\t\"x, y\"\n\"salt\"\t9\n"),
        ("in.jsonl", json),
        ("in.jsonl", &array),
        ("in.json", &array),
        (
            "in.json",
            "[\n  {\n    \"key\": \"tea\",\n    \"value\": 3\n  },\n {\"Value\":\"x, y\",\"Key\":\"café\"}, {\"key\":\"salt\",\"value\":9}\n]\n",
        ),
    ] {
        for contents in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into(),
            text.replace('\n', "\r\n").into(),
            text.replace('\n', "\r").into(),
            utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
        ] {
            assert_eq!(entries(name, &contents, &[]), ENTRIES, "{name}: {}", contents.escape_ascii());
        }
    }
}

#[test]
fn lines_lose_marks_and_carriage_returns_and_keep_all_else() {
    let expected = "000000000001\t first\n000000000002\t\n000000000003\tünd \n";
    for contents in [
        " first\n\nünd \n".as_bytes().to_vec(),
        "\u{feff} first\r\n\r\nünd \r\n".into(),
        " first\r\ründ \r".into(),
        utf16("\u{feff} first\r\n\r\nünd ", u16::to_le_bytes),
    ] {
        assert_eq!(entries("in.txt", &contents, &[]), expected, "{}", contents.escape_ascii());
    }
}

#[test]
fn exact_takes_the_bytes_as_they_are() {
    assert_eq!(
        entries("in.tsv", b"a\t1\r\n\xef\xbb\xbfb\t\xe9\n\t\n", &["--exact"]),
        "\t\na\t1\\x0d\n\\xef\\xbb\\xbfb\t\\xe9\n"
    );
    assert_eq!(entries("in.lines", b"a\0\r\n", &["--exact"]), "000000000001\ta\\x00\\x0d\n");
}

#[test]
fn ambiguous_input_is_refused_with_its_line_and_a_remedy() {
    for (name, contents, said) in [
        (
            "in.csv",
            &b"key,value\ntv,\"55 inch\nradio,small\nlamp,red\n"[..],
            &["line 2", "quote", "\"55 inch"][..],
        ),
        ("in.csv", b"key,value\ntea,3\ncaf\xe9,4\n", &["line 3", "\"caf\\xe9\"", "--encoding", "--exact"]),
        ("in.tsv", b"tea\t3\ncaf\xe9\t4\n", &["line 2", "--encoding"]),
        ("in.txt", b"tea\ncaf\xe9\n", &["line 2", "--encoding"]),
        ("in.jsonl", b"{\"key\":\"caf\xe9\",\"value\":\"\"}\n", &["line 1", "--encoding"]),
        ("in.csv", b"Report\n\na,1\n", &["line 1", "\"Report\""]),
        ("in.csv", b"tea;3,5\nsalt;9,1\n", &["',' or ';'", "--separator"]),
        ("in.csv", b"PK\x03\x04\0rest", &["workbook", "CSV"]),
        ("in.tsv", b"tea,3\n", &["line 1", "no tab", "\"tea,3\""]),
        ("in.json", b"[{\"key\":\"a\",\"value\":\"1\"},\n3]", &["line 2", "not an object"]),
        (
            "in.jsonl",
            b"{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\n",
            &["line 2", "not JSON"],
        ),
    ] {
        let refusal = refusal(name, contents, &[]);
        assert!(said.iter().all(|part| refusal.contains(part)), "{name}: {refusal}");
    }
    let refusal = refusal("in.csv", b"a,\x81\x81\xff\xff\n", &["--encoding", "shift_jis"]);
    assert!(refusal.contains("Shift_JIS"), "{refusal}");
}

/// A row at the end of a long file was once refused after all others had been stored.
#[test]
fn a_file_is_read_through_before_anything_is_stored() {
    let rows: String = (0..50_000).map(|row| format!("{row},v\n")).collect();
    let refusal = refusal("in.csv", format!("{rows}\"open,v\n").as_bytes(), &[]);
    assert!(refusal.contains("line 50,001"), "{refusal}");
}

#[test]
fn the_output_of_scan_can_be_imported() {
    let sandbox = Sandbox::new();
    for (key, value) in [("path", "C:\\temp\\x"), ("json", "{\"a\":\"b\\nc\"}"), ("plain", "é")] {
        sandbox.done(&["put", key, value]);
    }
    assert_eq!(sandbox.run_with(&["put", "bytes", "-"], b"\x00\t\xff\r\n").code, 0);
    let scanned = sandbox.done(&["scan"]).bytes;
    let copy = Sandbox::new();
    copy.write("in.tsv", &scanned);
    copy.done(&["import", "in.tsv", "--escaped"]);
    assert_eq!(copy.done(&["scan", "--json"]).bytes, sandbox.done(&["scan", "--json"]).bytes);
    assert!(refusal("in.tsv", &scanned, &[]).contains("--escaped"));
}

#[test]
fn an_export_to_json_is_one_file_that_comes_back() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1"]);
    assert_eq!(sandbox.run_with(&["put", "b", "-"], b"\xff").code, 0);
    sandbox.done(&["export", "all.json"]);
    assert_eq!(
        str::from_utf8(&sandbox.read("all.json")).unwrap(),
        "[{\"key\":\"a\",\"value\":\"1\"},\n{\"key\":\"b\",\"value_base64\":\"/w==\"}]\n"
    );
    let copy = Sandbox::new();
    copy.write("all.json", sandbox.read("all.json"));
    copy.done(&["import", "all.json"]);
    assert_eq!(copy.done(&["scan"]).bytes, sandbox.done(&["scan"]).bytes);
    let refused = sandbox.run(&["export", "all.xlsx"]);
    assert!(refused.code == 2 && refused.errors.contains("--format dir"), "{refused:?}");
    assert!(!sandbox.path("all.xlsx").exists());
}
