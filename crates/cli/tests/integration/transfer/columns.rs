//! Imports files with other columns than `key` and `value`, and tests the notes on every guess.

use super::spreadsheets::refusal;
use crate::support::Sandbox;

const TEA_AND_SALT: &str = "salt\tsea\ntea\tgreen\n";

/// The entries and the notes after the import of this file.
fn import(name: &str, contents: &str, options: &[&str]) -> (String, String) {
    let sandbox = Sandbox::new();
    sandbox.write(name, contents);
    let notes = sandbox.done(&[&["import", name], options].concat()).errors;
    (sandbox.done(&["scan", "--raw"]).text().to_owned(), notes)
}

/// Every table with a third column was refused, unless its header said `key` and `value`.
#[test]
fn columns_are_chosen_by_name_or_number() {
    let (by_name, by_number) = (["--key", "name", "--value", "Kind"], ["--key", "3", "--value", "1"]);
    for (name, contents, options, left_out) in [
        ("in.csv", "kind,town,name\ngreen,Uji,tea\nsea,\"Ré, F\",salt\n", &by_name[..], "\"town\""),
        ("in.csv", ";;\nkind;price;name\ngreen;3,5;tea\nsea;9,1;salt\n;;\n", &by_name, "\"price\""),
        ("in.csv", "kind, town, name\ngreen, Uji, tea\nsea, Ré, salt\n", &by_name, "\"town\""),
        ("in.csv", "green,1,tea\nsea,2,salt\n", &by_number, "2"),
        (
            "in.csv",
            "name,2023,2024\ntea,x,green\nsalt,y,sea\n",
            &["--key", "1", "--value", "2024"],
            "\"2023\"",
        ),
        ("in.csv", "id,name,town\ntea,green,Uji\nsalt,sea,Ré\n", &["--header"], "\"town\""),
        ("in.tsv", "kind\ttown\tname\r\n\"green\"\tUji\ttea\r\nsea\t\tsalt\r\n", &by_name, "\"town\""),
        ("in.tsv", "green\t\"\r\ttea\nsea\t\tsalt\n", &["--key", "3", "--value", "1", "--exact"], "2"),
        (
            "in.jsonl",
            "{\"name\":\"tea\",\"kind\":\"green\",\"namespace\":\"n\"}\n{\"kind\":\"sea\",\"name\":\"salt\"}",
            &by_name,
            "\"namespace\"",
        ),
    ] {
        let (entries, notes) = import(name, contents, options);
        assert_eq!(entries, TEA_AND_SALT, "{contents}");
        assert!(notes.contains(&format!("left out the column {left_out}\n")), "{contents}: {notes}");
    }
}

/// The refusal of a third column named no way to import the file.
#[test]
fn a_refusal_names_the_options_and_the_columns() {
    let flags = ["--key", "--value", "--row-as-json"];
    for (name, contents, options, said) in [
        ("in.csv", "a,b,c\n1,2,3\n", &[][..], &flags[..]),
        ("in.csv", "a;b;c\n1;2;3\n", &[], &flags),
        ("in.csv", ",a,b,c\n0,1,2,3\n", &[], &flags),
        ("in.csv", ",a,b\nx,1,2\n", &[], &flags),
        ("in.jsonl", "{\"id\":1,\"name\":\"x\"}\n", &[], &["\"id\", \"name\"", "--key"]),
        ("in.json", "{\"key\":1,\"value\":2,\"ttl\":3}", &[], &["\"ttl\"", "--value"]),
        ("in.csv", "a,b,c\n1,2,3\n", &["--key", "a"], &["--value", "\"a\", \"b\", \"c\""]),
        (
            "in.csv",
            "a,b,c\n1,2,3\n",
            &["--key", "d", "--value", "a"],
            &["no column \"d\"", "\"a\", \"b\", \"c\""],
        ),
        ("in.csv", "a,b\n1,2\n", &["--key", "0", "--no-header"], &["from 1 to 2"]),
        ("in.csv", "a,b,a\n1,2,3\n", &["--key", "a", "--value", "b"], &["1 and 3"]),
        ("in.csv", "a,b,c\n1,2\n", &["--key", "a", "--value", "c"], &["line 2", "3 columns"]),
        ("in.csv", "a,b,c\n1,2,000,3\n", &["--key", "a", "--value", "c"], &["line 2", "column 4 is \"3\""]),
        ("in.csv", "a,b,c\n,,3\n", &["--key", "a", "--value", "b"], &["line 2", "without a key"]),
        ("in.csv", "a;1,5;x\nb;2,5;y\n", &["--key", "1", "--value", "2"], &["--separator"]),
        ("in.json", "{\"a\":1,\n\"b\":2,", &[], &["never closed"]),
        ("in.json", "{\"a\":1,\n\"b\":x}", &[], &["line 2", "not JSON"]),
    ] {
        let refusal = refusal(name, contents.as_bytes(), options);
        assert!(said.iter().all(|part| refusal.contains(part)), "{contents}: {refusal}");
    }
}

/// The nameless index column of pandas was refused as a third column.
#[test]
fn data_frames_import_without_options() {
    for (name, contents, note) in [
        ("in.csv", ",key,value\n0,tea,green\n1,salt,sea\n", "left out the column 1"),
        ("in.csv", ",name,kind\n0,tea,green\n7,salt,sea\n", "the key is column \"name\""),
        (
            "in.csv",
            "\"\",\"name\",\"kind\"\n\"1\",\"tea\",\"green\"\n\"2\",\"salt\",\"sea\"\n",
            "the key is column \"name\"",
        ),
        ("in.csv", ",0\ntea,green\nsalt,sea\n", "the key is column 1"),
        ("in.json", r#"{"key":{"0":"tea","1":"salt"},"value":{"1":"sea","0":"green"}}"#, "data frame"),
    ] {
        let (entries, notes) = import(name, contents, &[]);
        assert_eq!(entries, TEA_AND_SALT, "{contents}");
        assert!(notes.contains(note), "{contents}: {notes}");
    }
}

/// A table with several columns could not be stored without losing all but two.
#[test]
fn a_row_is_stored_as_a_json_object() {
    let options = ["--key", "id", "--row-as-json"];
    assert_eq!(
        import("in.csv", ",zip,id,zip\n0,08123,a,\"x \"\"y\"\"\nz\"\n", &options),
        (
            r#"a	{"column 1":"0","zip":"08123","id":"a","zip column 4":"x \"y\"\nz"}"#.to_owned() + "\n",
            String::new()
        )
    );
    assert_eq!(
        import("in.json", "[{\"z\": 1.50, \"id\": 7,\n \"a\": [\" \"]}]", &options),
        ("7\t{\"z\":1.50,\"id\":7,\"a\":[\" \"]}\n".to_owned(), String::new())
    );
    let (entries, notes) = import("in.tsv", "a\tb\n1\t2\n", &["--row-as-json"]);
    assert!(
        entries == "1\t{\"a\":\"1\",\"b\":\"2\"}\n" && notes.contains("the key is column \"a\""),
        "{notes}"
    );
}

/// `{"tea": "green"}` was refused, and so was a value that is an object.
#[test]
fn a_json_object_of_keys_and_values_imports_and_so_do_nested_values() {
    let object = "{\n \"tea\": \"a, \\\"b\\\"}\",\n \"key\": {\"z\": [1.10, 2],\r\n \"a\": \"x y\"},\n \"none\": null\n}\n";
    let (entries, notes) = import("in.json", object, &[]);
    assert_eq!(entries, "key\t{\"z\":[1.10,2],\"a\":\"x y\"}\nnone\tnull\ntea\ta, \"b\"}\n");
    assert!(notes.contains("each member") && notes.contains("1 null, the first on line 5"), "{notes}");
    let row = r#"{"key": "tea", "value": {"colour": "green"}}"#;
    for name in ["in.json", "in.jsonl"] {
        assert_eq!(import(name, row, &[]), ("tea\t{\"colour\":\"green\"}\n".to_owned(), String::new()));
    }
    let members: Vec<_> = (0..30_000).map(|member| format!("\"{member}\":\"value\"")).collect();
    assert_eq!(import("in.json", &format!("{{{}}}", members.join(",")), &[]).0.lines().count(), 30_000);
}

/// Headers became entries, and later rows replaced earlier ones, without a warning.
#[test]
fn every_guess_gets_a_note_and_changes_no_entry() {
    for (name, contents, options, entries, note) in [
        (
            "in.csv",
            "fruit,taste\nfig,sweet\n",
            &[][..],
            2,
            "line 1 (\"fruit\", \"taste\") was imported as an entry",
        ),
        ("in.csv", "sku,price\ntea,3\n", &[], 2, "looks like a header"),
        ("in.tsv", "user_id\tName\nada\tAda\n", &[], 2, "looks like a header"),
        ("in.tsv", "Key\tValue\n\"a\"\tb\n", &[], 1, "quotes around fields were removed"),
        ("in.tsv", "Key\tValue\na\tb\tc\n", &[], 1, "line 2 does not fit a table"),
        (
            "in.csv",
            "key,value\nstring,string\ntea,green\n",
            &[],
            2,
            "line 2 (\"string\", \"string\") looks like a second",
        ),
        ("in.csv", "Ware,Preis\nEinheit,EUR\ntea,3\nsalt,9\n", &["--header"], 3, "second header"),
        ("in.csv", "key,value\na,b\nkey,value\nc,d\n", &[], 3, "line 3 repeats the header"),
        ("in.tsv", "value\tkey\ngreen\ttea\n", &[], 1, "--no-header"),
        ("in.tsv", "Stock\t\nkey\tvalue\na\tb\n", &[], 3, "line 2 names the columns"),
        ("in.csv", "name,id\nAda,1\n", &["--header"], 1, "--key 2 --value 1"),
        ("in.tsv", "green\ttea\ngreen\tlime\n", &[], 1, "--key 2 --value 1"),
        (
            "in.csv",
            "key,value\na,1\nb,1\na,2\na,3\n",
            &["--exact"],
            2,
            "2 rows, the first on line 4 (\"a\"), repeated",
        ),
        ("in.jsonl", "{\"key\":1,\"value\":2,\"key\":3}", &[], 1, "line 1 has a duplicate field"),
        ("in.csv", "key,value\na,1\nb,2\nTotal,3\n", &[], 3, "line 4 looks like the total"),
        ("in.json", "{\"a\":1,\"a\":2}", &[], 1, "repeated a key"),
        ("in.json", "{\"data\":[{\"key\":1,\"value\":2}]}", &[], 1, "import only the array"),
        ("in.csv", "a;1,5;x\nb;2,5;y\n", &[], 2, "--separator ';'"),
        (
            "in.csv",
            ",0,1\n0,a,b\n",
            &["--key", "1", "--value", "3"],
            1,
            "selects a column by position, from 1",
        ),
    ] {
        let (found, notes) = import(name, contents, options);
        assert!(found.lines().count() == entries && notes.contains(note), "{contents}: {found}{notes}");
    }
    for (name, contents, options) in [
        ("in.csv", "key,value\ntea,green\nsalt,sea\n", &[][..]),
        ("in.csv", "tea,3\nsalt,9\n", &[]),
        ("in.csv", "name,price\ntea,3\n", &["--no-header"]),
        ("in.tsv", "name\tAda\ntown\tLondon\n", &[]),
    ] {
        assert_eq!(import(name, contents, options).1, "", "{contents}");
    }
}

/// Two quotes in a file without quoting made one field of all rows between them.
#[test]
fn f31_quotes_in_tsv_hide_no_row_and_no_column() {
    let chosen = ["--key", "1", "--value", "2"];
    for (contents, options, expected) in [
        ("1\t\"\tx\r\n2\tb\tx\r\n3\t\"\tx\r\n", &chosen[..], "1\t\"\n2\tb\n3\t\"\n"),
        ("1\ta\ta\tx\n2\t\"\t\"\tx\n", &chosen, "1\ta\n2\t\"\n"),
        ("1\t\"Heroes\" live\r\n", &chosen, "1\t\"Heroes\" live\n"),
        ("\"a\t1\nb\t2\nc\"\t3\n", &[], "\"a\t1\nb\t2\nc\"\t3\n"),
    ] {
        let (entries, notes) = import("in.tsv", contents, options);
        assert_eq!(entries, expected);
        assert!(notes.contains("kept") && notes.contains("--separator tab"), "{contents}: {notes}");
    }
    for uneven in ["1\t\"\tx\n2\t\"\tx\n3\tc\n", "1\t\"\tx\n2\tb\n"] {
        assert!(refusal("in.tsv", uneven.as_bytes(), &chosen).contains("--exact"));
    }
}

/// In tsv, a header became an entry, and values kept their quotes, further columns or a carriage return.
#[test]
fn f31_a_table_gives_the_same_entries_as_tsv_and_as_csv() {
    for (table, options) in [
        ("key|value\na|\"x, y\"\n", &[][..]),
        ("\"value\"|\"note\"|\"key\"\n1|x|a\n", &[]),
        ("|name|kind\n0|tea|green\n", &[]),
        ("id|text|note\n1|\"a\tb\n\"\"c\"\"\"|\n2|d|e\n", &["--key", "id", "--row-as-json"]),
        ("id|text\r\n1|\\x41\r\n", &["--header", "--escaped"]),
    ] {
        let entries = |name, separator| import(name, &table.replace('|', separator), options).0;
        assert_eq!(entries("in.tsv", "\t"), entries("in.csv", ","), "{table}");
    }
}
