//! Imports files with other columns than `key` and `value`, and refuses those that have two readings.

use super::spreadsheets::refusal;
use crate::support::Sandbox;

const TEA_AND_SALT: &str = "salt\tsea\ntea\tgreen\n";

/// The entries after the import of this file.
fn import(name: &str, contents: &str, options: &[&str]) -> String {
    let sandbox = Sandbox::new();
    sandbox.write(name, contents);
    assert_eq!(sandbox.done(&[&["import", name], options].concat()).errors, "", "{contents}");
    sandbox.done(&["scan", "--raw"]).text().to_owned()
}

#[test]
fn columns_are_chosen_by_name_or_number() {
    let by_name = ["--key", "name", "--value", "Kind"];
    let by_number = ["--key", "3", "--value", "1", "--no-header"];
    for (name, contents, options) in [
        ("in.csv", "kind,town,name\ngreen,Uji,tea\nsea,\"Ré, F\",salt\n", &by_name[..]),
        ("in.csv", "Stock;;\n;;\nkind;price;name\ngreen;3,5;tea\nsea;9,1;salt\n;;\n", &by_name),
        ("in.csv", "kind, town, name\ngreen, Uji, tea\nsea, Ré, salt\n", &by_name),
        ("in.csv", "green,1,tea\nsea,2,salt\n", &by_number),
        ("in.csv", "name,2023,2024\ntea,x,green\nsalt,y,sea\n", &["--key", "1", "--value", "2024"]),
        ("in.csv", "id,name\ntea,green\nsalt,sea\n", &["--header"]),
        ("in.tsv", "kind\ttown\tname\r\n\"green\"\tUji\ttea\r\nsea\t\tsalt\r\n", &by_name),
        ("in.tsv", "green\t\"\r\ttea\nsea\t\tsalt\n", &[&by_number[..], &["--exact"]].concat()),
        (
            "in.jsonl",
            "{\"name\":\"tea\",\"kind\":\"green\",\"namespace\":\"n\"}\n{\"kind\":\"sea\",\"name\":\"salt\"}",
            &by_name,
        ),
    ] {
        assert_eq!(import(name, contents, options), TEA_AND_SALT, "{contents}");
    }
}

#[test]
fn a_refusal_names_the_options_and_the_columns() {
    let flags = ["--key", "--value", "--row-as-json"];
    for (name, contents, options, said) in [
        ("in.csv", "a;b;c\n1;2;3\n", &["--header"][..], &flags[..]),
        ("in.csv", ",a,b,c\n0,1,2,3\n", &[], &flags),
        ("in.csv", ",a,b\nx,1,2\n", &[], &flags),
        ("in.csv", ",tea,green\n,salt,sea\n", &[], &flags),
        ("in.jsonl", "{\"id\":1,\"name\":\"x\"}\n", &[], &["\"id\", \"name\"", "--key"]),
        ("in.json", "{\"key\":1,\"value\":2,\"ttl\":3}", &[], &["\"ttl\"", "--value"]),
        ("in.csv", "a,b,c\n1,2,3\n", &["--key", "a"], &["--value", "\"a\", \"b\", \"c\""]),
        (
            "in.csv",
            "a,b,c\n1,2,3\n",
            &["--key", "d", "--value", "a"],
            &["no column \"d\"", "\"a\", \"b\", \"c\""],
        ),
        ("in.csv", "a,b\n1,2\n", &["--key", "0", "--no-header"], &["the columns 1, 2"]),
        ("in.csv", "a,b,a\n1,2,3\n", &["--key", "a", "--value", "b"], &["1 and 3"]),
        ("in.csv", "a,b,c\n1,2\n", &["--key", "a", "--value", "c"], &["line 2", "3 columns"]),
        ("in.csv", "a,b,c\n1,2,000,3\n", &["--key", "a", "--value", "c"], &["line 2", "has 4 columns"]),
        ("in.csv", "a,b,c\n,,3\n", &["--key", "a", "--value", "b"], &["line 2", "without a key"]),
        ("in.csv", "a;1,5;x\nb;2,5;y\n", &["--key", "1", "--value", "2"], &["--separator"]),
        ("in.csv", "Report,\n,\ntea,3\n", &[], &["line 1", "if it is a title"]),
        ("in.csv", ",sku,price\n1001,tea,3\n", &[], &flags),
        ("in.csv", "1001,tea,3.5\n", &["--key", "1", "--row-as-json"], &["--no-header"]),
        ("in.csv", "Tee;2,1\n", &["--exact"], &["--separator"]),
        ("in.tsv", "key\tvalue\n1\t2\n", &["--exact"], &["--header"]),
        ("in.json", "{\"sku\":{\"0\":\"a\"},\"price\":{\"0\":1}}", &[], &["data frame", "--key"]),
        ("in.json", "{\"header\":{\"revision\":1}}", &[], &["--format etcd"]),
        ("in.json", "{\"kvs\":[],\"more\":true}", &["--format", "etcd"], &["without --limit"]),
        ("in.jsonl", "{\"key\":1,\"value\":2,\"expires_ns\":1900000000}", &[], &["not seconds"]),
        ("in.json", "{\"a\":1,\n\"b\":2,", &[], &["EOF"]),
        ("in.json", "{\"a\":1,\n\"b\":x}", &[], &["line 2", "not JSON"]),
        ("in.jsonl", "{\"key\":1,\"value\":2,\"key\":3}", &[], &["\"key\" occurs twice"]),
        ("in.jsonl", "{\"key\":[1],\"value\":2}", &[], &["\"key\" must be a string"]),
        ("in.jsonl", "{\"key\":1,\"key_base64\":\"aw==\",\"value\":2}", &[], &["both"]),
        ("in.jsonl", "{\"key_base64\":\"?\",\"value\":2}", &[], &["not base64"]),
        ("in.jsonl", "{\"key\":1,\"value\":2,\"expires_ns\":-1}", &[], &["expires_ns"]),
    ] {
        let refusal = refusal(name, contents.as_bytes(), options);
        assert!(said.iter().all(|part| refusal.contains(part)), "{contents}: {refusal}");
    }
}

/// Each of these was imported with exit code 0, and with a note at most.
#[test]
fn f47_a_file_with_two_readings_is_refused_and_the_named_option_reads_it() {
    const CONSUL: &str =
        r#"[{"key": "tea", "flags": 0, "value": "Z3JlZW4="}, {"key": "dir/", "flags": 0, "value": ""}]"#;
    const ETCD: &str = r#"{"header":{"revision":3},"kvs":[{"key":"dGVh","mod_revision":2,"value":"Z3JlZW4="},{"key":"ZQ=="}],"count":2}"#;
    for (name, contents, options, entries) in [
        ("in.csv", "key,value,price\ntea,green,3\n", "--value value", "tea\tgreen\n"),
        ("in.csv", "key,value\nada,tea\nbob,rice\nada,salt\n", "--keep-last", "ada\tsalt\nbob\trice\n"),
        ("in.json", "{\"a\":1,\"a\":2}", "--keep-last", "a\t2\n"),
        ("in.csv", "email,name\nada@example.org,Ada\n", "--header", "ada@example.org\tAda\n"),
        ("in.tsv", "sku\tprice\nA1\t3\n", "--header", "A1\t3\n"),
        ("in.tsv", "name\tAda\ntown\tLondon\n", "--no-header", "name\tAda\ntown\tLondon\n"),
        ("in.csv", "key,value\na,b\nkey,value\n", "--no-header --keep-last", "a\tb\nkey\tvalue\n"),
        ("in.csv", "tea\t3,5\nsalt\t2,1\n", "--separator tab", "salt\t2,1\ntea\t3,5\n"),
        ("in.tsv", "1\t\"black, loose\"\n", "--exact", "1\t\"black, loose\"\n"),
        ("in.tsv", "1\t\"black, loose\"\n", "--format csv --separator tab", "1\tblack, loose\n"),
        ("in.tsv", "key\tvalue\n1\t\"\n2\t\"\n", "--exact --header", "1\t\"\n2\t\"\n"),
        ("in.csv", "key,value\n tea ,3\n", "--exact", " tea \t3\n"),
        ("in.tsv", "1\t2\t3\n", "--exact", "1\t2\t3\n"),
        ("in.tsv", "1\tC:\\\\temp\n", "--escaped", "1\tC:\\temp\n"),
        ("in.jsonl", "{\"key\":\"phone\",\"value\":null}", "--null none", "phone\tnone\n"),
        ("in.json", "{\"data\": [{\"key\":1}]}", "--exact", "data\t[{\"key\":1}]\n"),
        ("in.json", CONSUL, "--format consul", "dir/\t\ntea\tgreen\n"),
        ("in.json", ETCD, "--format etcd", "e\t\ntea\tgreen\n"),
    ] {
        let options = Vec::from_iter(options.split(' '));
        let refusal = refusal(name, contents.as_bytes(), &[]);
        assert!(refusal.contains(options[0]), "{contents}: {refusal}");
        assert_eq!(import(name, contents, &options), entries, "{contents}");
    }
}

#[test]
fn f47_locks_of_etcd_and_flags_of_consul_are_not_lost_in_silence() {
    let sandbox = Sandbox::new();
    sandbox
        .write("etcd", r#"{"header":{},"kvs":[{"key":"bG9jaw==","value":"eA==","lease":7},{"key":"YQ=="}]}"#);
    assert!(
        sandbox.done(&["import", "etcd", "--format", "etcd"]).errors.contains("left out 1 key with a lease")
    );
    assert_eq!(sandbox.done(&["scan"]).text(), "a\t\n");

    let flagged = r#"[{"key": "tea", "flags": 42, "value": "Z3JlZW4="}]"#;
    assert!(refusal("in.json", flagged.as_bytes(), &["--format", "consul"]).contains("--value value"));
    assert_eq!(import("in.json", flagged, &["--format", "consul", "--value", "value"]), "tea\tgreen\n");
}

#[test]
fn f47_a_long_pipe_stops_at_a_repeated_key_and_says_what_is_stored() {
    let sandbox = Sandbox::new();
    let rows: String = (0..50_000).map(|row| format!("{row}\tfirst\n")).collect();
    let ran = sandbox.run_with(&["import", "--format", "tsv", "-"], format!("{rows}7\tsecond\n").as_bytes());
    assert!(
        ran.code == 2 && ran.errors.contains("--keep-last") && ran.errors.contains("through line 50,000"),
        "{ran:?}"
    );
    assert_eq!(sandbox.done(&["get", "7"]).text(), "first");
}

#[test]
fn data_frames_import_without_options() {
    for (name, contents) in [
        ("in.csv", ",key,value\n0,tea,green\n1,salt,sea\n"),
        ("in.csv", ",name,kind\n0,tea,green\n1,salt,sea\n"),
        ("in.csv", "\"\",\"name\",\"kind\"\n\"1\",\"tea\",\"green\"\n\"2\",\"salt\",\"sea\"\n"),
        ("in.json", r#"{"key":{"0":"tea","1":"salt"},"value":{"1":"sea","0":"green"}}"#),
    ] {
        assert_eq!(import(name, contents, &[]), TEA_AND_SALT, "{contents}");
    }
}

#[test]
fn a_row_is_stored_as_a_json_object() {
    let options = ["--key", "id", "--row-as-json"];
    assert_eq!(
        import("in.csv", ",zip,id,zip\n0,08123,a,\"x \"\"y\"\"\nz\"\n", &options),
        r#"a	{"column 1":"0","zip":"08123","id":"a","zip column 4":"x \"y\"\nz"}"#.to_owned() + "\n"
    );
    assert_eq!(
        import("in.json", "[{\"z\": 1.50, \"id\": 7,\n \"a\": [\" \"]}]", &options),
        "7\t{\"z\":1.50,\"id\":7,\"a\":[\" \"]}\n"
    );
    assert_eq!(
        import("in.tsv", "a\tb\n1\t2\n", &["--row-as-json", "--header"]),
        "1\t{\"a\":\"1\",\"b\":\"2\"}\n"
    );
}

#[test]
fn a_json_object_of_keys_and_values_imports_and_so_do_nested_values() {
    let object = "{\n \"tea\": \"a, \\\"b\\\"}\",\n \"key\": {\"z\": [1.10, 2],\r\n \"a\": \"x \\\\\", \"b\": \"y z\"}\n}\n";
    assert_eq!(
        import("in.json", object, &[]),
        "key\t{\"z\":[1.10,2],\"a\":\"x \\\\\",\"b\":\"y z\"}\ntea\ta, \"b\"}\n"
    );
    let row = r#"{"Key": 12345678901234567890123, "value": {"colour": "green"}}"#;
    for name in ["in.json", "in.jsonl"] {
        assert_eq!(import(name, row, &[]), "12345678901234567890123\t{\"colour\":\"green\"}\n");
    }
    let members: Vec<_> = (0..30_000).map(|member| format!("\"{member}\":\"value\"")).collect();
    assert_eq!(import("in.json", &format!("{{{}}}", members.join(",")), &[]).lines().count(), 30_000);
}

#[test]
fn f31_a_table_gives_the_same_entries_as_tsv_and_as_csv() {
    for (table, options) in [
        ("key|value\na|\"x, y\"\n", &[][..]),
        ("\"value\"|\"note\"|\"key\"\n1||a\n", &[]),
        ("|name|kind\n0|tea|green\n", &[]),
        ("id|text|note\n1|\"a \"\"c\"\"\"|\n2|d|e\n", &["--key", "id", "--row-as-json"]),
        ("id|text\r\n1|\\x41\r\n", &["--header", "--escaped"]),
    ] {
        let entries = |name, separator| import(name, &table.replace('|', separator), options);
        assert_eq!(entries("in.tsv", "\t"), entries("in.csv", ","), "{table}");
    }
}
