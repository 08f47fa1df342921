//! Encrypted stores: their keys, and the harm that the owner of a bucket can do.

use std::fs;
use std::sync::Arc;

use pentad_keyspace::{Consistency, Lookup, wait};
use pentad_object_backend::object_store::ObjectStoreExt as _;
use pentad_object_backend::{EncryptionKey, ErrorKind, ObjectOptions, StoreEngine};
use pentad_testkit::files_below;
use pentad_traits::conformance::{block_on, data_store_writer, kv_backend};

use crate::conformance::{
    assert_conforms_skipping, client_api_conforms, data_store_reader_conforms, store_engine_conforms,
};
use crate::formats::place;
use crate::service::{Service, options, put};
use crate::stores::Stores;

/// A new value, which remembers no place.
pub(crate) fn key(byte: u8) -> EncryptionKey {
    EncryptionKey::from_bytes(&[byte; 32])
}

fn with_key(byte: u8) -> ObjectOptions {
    options().encryption_key(key(byte))
}

#[test]
fn all_five_interfaces_conform_with_a_key() {
    let stores = Stores::in_memory().encrypted();
    client_api_conforms(&stores);
    assert_conforms_skipping(&block_on(kv_backend::run(&stores)), &[]);
    store_engine_conforms(&stores);
    data_store_reader_conforms(&stores);
    assert_conforms_skipping(&block_on(data_store_writer::run(&stores)), &[]);
}

#[test]
fn a_key_that_does_not_fit_writes_nothing_and_fences_nobody() {
    for (creator, opener, words) in [
        (with_key(1), with_key(2), "wrong encryption key"),
        (with_key(1), options(), "no encryption key was given"),
        (options(), with_key(1), "not encrypted"),
    ] {
        let service = Service::new();
        let writer = creator.open_on(service.clone(), "s").unwrap();
        put(&writer, "key", 10).unwrap();
        let copy = service.fork();
        for opened in [opener.open_on(copy.clone(), "s"), opener.open_reader_on(copy.clone(), "s")] {
            let error = opened.unwrap_err();
            assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(words), "{error}");
        }
        let requests = copy.requests();
        assert!(requests.iter().all(|it| it.starts_with("get") || it.starts_with("list")), "{requests:?}");
    }
}

#[test]
fn two_creators_agree_on_one_data_key() {
    let service = Service::new();
    let rival = Arc::clone(&service);
    service
        .before("put s/keys", move || put(&with_key(1).open_on(rival, "s").unwrap(), "first", 10).unwrap());
    assert!(with_key(1).open_on(service, "s").unwrap().get(b"first").unwrap().is_some());
}

/// An emptied object of the log would pass for a fence, and its commit would vanish.
#[test]
fn each_harm_to_a_needed_object_is_damage() {
    let service = Service::new();
    let store = with_key(1).open_on(service.clone(), "s").unwrap();
    put(&store, "in a table", 10_000).unwrap();
    store.close().unwrap();
    let store = with_key(1).open_on(service.clone(), "s").unwrap();
    put(&store, "in the log", 10_000).unwrap();
    let sound = service.fork();
    let bytes_of = |path| wait(async { sound.objects.get(&path).await?.bytes().await }).unwrap().to_vec();
    let other = bytes_of(sound.paths("s/manifest").remove(0));
    let newest =
        ["s/keys", "s/manifest", "s/wal", "s/compacted"].map(|folder| sound.paths(folder).pop().unwrap());
    for path in newest.into_iter().chain(["s/pentad-store".into()]) {
        let bytes = bytes_of(path.clone());
        let mut changed = bytes.clone();
        changed[bytes.len() / 2] ^= 1;
        // An encrypted empty object has 56 bytes.
        for harmed in [&changed, &other, &bytes[..0], &bytes[..56], &bytes[..4096.min(bytes.len() - 1)]] {
            for open in [ObjectOptions::open_on, ObjectOptions::open_reader_on] {
                let copy = sound.fork();
                wait(copy.objects.put(&path, harmed.to_vec().into())).unwrap();
                let read = open(&with_key(1), copy, "s").and_then(|it| {
                    wait(it.keyspace().get(Lookup::Key(b"in a table"), Consistency::Eventual))
                });
                let story = format!("{path} with {} of {} bytes", harmed.len(), bytes.len());
                let error = read.map(drop).expect_err(&story);
                assert_eq!(error.kind(), ErrorKind::Damaged, "{story}: {error}");
            }
        }
    }
}

#[test]
fn a_change_of_the_key_can_stop_at_any_step() {
    let (directory, url) = place();
    let running = with_key(1);
    let store = running.open(&url).unwrap();
    let keys = directory.path().join("keys");
    let first = fs::read(keys.join("000000000001")).unwrap();
    let works = |byte| with_key(byte).open_snapshot(&url).is_ok();

    // The new object has arrived damaged.
    fs::write(keys.join("000000000002"), &first[..100]).unwrap();
    assert_eq!([1, 2].map(works), [true, false]);
    with_key(3).change_encryption_key(&url, &key(2)).unwrap_err();
    with_key(1).change_encryption_key(&url, &key(2)).unwrap();

    // The old object was not deleted yet.
    fs::write(keys.join("000000000001"), first).unwrap();
    assert_eq!([1, 2].map(works), [false, true]);
    with_key(1).change_encryption_key(&url, &key(2)).unwrap();
    assert_eq!(files_below(&keys), [keys.join("000000000003")]);

    put(&store, "later", 10).unwrap();
    assert_eq!(running.verify(&url).unwrap().entries, 1);
    assert_eq!(with_key(2).verify(&url).unwrap().entries, 1);
}

#[test]
fn the_names_of_chunks_do_not_follow_from_their_contents() {
    let [one, other] = [place(), place()].map(|(directory, url)| {
        let mut file = with_key(1).open_archive(url).unwrap().create("file").unwrap();
        file.append(b"a guess").unwrap();
        file.flush().unwrap();
        files_below(&directory.path().join("chunks"))[0].file_name().unwrap().to_owned()
    });
    assert_ne!(one, other);
}

#[test]
fn a_key_file_is_private_and_never_shown() {
    let (directory, url) = place();
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("key");
    let key = EncryptionKey::create_file(&path).unwrap();
    assert_eq!(format!("{key:?}"), "EncryptionKey { .. }");
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o077, 0);
    EncryptionKey::create_file(&path).unwrap_err();
    options().encryption_key(key).open_archive(&url).unwrap();
    assert_eq!(files_below(directory.path()).len(), 1);

    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("\u{feff} {}\r\n\r\n", text.trim())).unwrap();
    options().encryption_key(EncryptionKey::from_file(&path).unwrap()).open_archive(&url).unwrap();
    for wrong in [&text[..60], &text[1..], &text.repeat(2), ""] {
        fs::write(&path, wrong).unwrap();
        for error in
            [EncryptionKey::from_file(&path), EncryptionKey::from_file(wrong)].map(Result::unwrap_err)
        {
            assert!(!error.to_string().contains(&text[20..36]), "{error}");
        }
    }
}

#[test]
fn a_closing_writer_puts_a_lost_key_object_back() {
    let service = Service::new();
    let store = with_key(1).open_on(service.clone(), "s").unwrap();
    put(&store, "key", 10).unwrap();
    service.lose(&service.paths("s/keys")[0]);
    assert_eq!(with_key(1).open_on(service.clone(), "s").unwrap_err().kind(), ErrorKind::Damaged);
    store.close().unwrap();
    assert!(with_key(1).open_on(service, "s").unwrap().get(b"key").unwrap().is_some());
}

#[test]
fn an_emptied_place_gets_a_new_data_key_and_no_index_under_the_old_one() {
    let (directory, url) = place();
    let options = with_key(1);
    let old = options.open_archive(&url).unwrap();
    old.publish().unwrap();
    fs::remove_dir_all(directory.path()).unwrap();
    options.open_archive(&url).unwrap().publish().unwrap();
    assert_eq!(old.publish_unlisted().unwrap_err().kind(), ErrorKind::Damaged);
    with_key(1).open_archive(&url).unwrap();

    options.change_encryption_key(&url, &key(2)).unwrap();
    fs::remove_dir_all(directory.path()).unwrap();
    assert!(options.open_archive(&url).unwrap_err().to_string().contains("the new key"));
}

#[test]
fn a_replaced_key_creates_no_further_place() {
    let (_directory, url) = place();
    let running = with_key(1);
    running.open_archive(&url).unwrap();
    with_key(1).change_encryption_key(&url, &key(2)).unwrap();
    running.open_archive(&url).unwrap();

    let (further, url) = place();
    assert!(running.open_archive(&url).unwrap_err().to_string().contains("the new key"));
    assert!(files_below(further.path()).is_empty());
}

#[test]
fn the_key_object_of_another_place_does_not_replace_the_known_one() {
    let (directory, url) = place();
    let archive = with_key(1).open_archive(&url).unwrap();
    archive.publish().unwrap();
    let (other, other_url) = place();
    with_key(1).open_archive(other_url).unwrap();
    let name = "keys/000000000001";
    fs::copy(other.path().join(name), directory.path().join(name)).unwrap();
    assert!(archive.reload().unwrap_err().to_string().contains("another place"));

    fs::remove_file(directory.path().join(name)).unwrap();
    archive.reload().unwrap();
    with_key(1).open_archive(&url).unwrap();
}

#[test]
fn a_plain_writer_leaves_a_place_that_has_become_encrypted() {
    for generations in 1..=3 {
        let (directory, url) = place();
        let plain = options().open_archive(&url).unwrap();
        (0..generations).for_each(|_| plain.publish().unwrap());
        fs::remove_dir_all(directory.path()).unwrap();
        with_key(1).open_archive(&url).unwrap().publish().unwrap();

        let mut file = plain.create("file").unwrap();
        file.append(b"readable").unwrap();
        file.flush().unwrap();
        plain.publish_unlisted().unwrap_err();
        assert!(files_below(directory.path()).iter().all(|file| fs::read(file).unwrap() != b"readable"));
        assert!(plain.reload().unwrap_err().to_string().contains("no encryption key was given"));
        with_key(1).open_archive(&url).unwrap();
    }
}

#[test]
fn a_failing_close_puts_a_lost_key_object_back() {
    let service = Service::new();
    let store = with_key(1).open_on(service.clone(), "s").unwrap();
    put(&store, "key", 10).unwrap();
    service.lose(&service.paths("s/keys")[0]);
    service.refuse("put s/compacted");
    store.close().unwrap_err();
    assert!(with_key(1).open_on(service.fork(), "s").unwrap().get(b"key").unwrap().is_some());
}

#[test]
fn a_key_object_that_gets_lost_during_the_close_comes_back() {
    let service = Service::new();
    let store = with_key(1).open_on(service.clone(), "s").unwrap();
    put(&store, "key", 10).unwrap();
    let harmed = service.clone();
    service.before("put s/compacted", move || harmed.lose(&harmed.paths("s/keys")[0]));
    store.close().unwrap();
    assert!(with_key(1).open_on(service.fork(), "s").unwrap().get(b"key").unwrap().is_some());
}

#[test]
fn a_forged_boundary_is_damage() {
    let service = Service::new();
    with_key(1).open_on(service.clone(), "s").unwrap().close().unwrap();
    wait(service.objects.put(&"s/gc/manifest.boundary".into(), "0".into())).unwrap();
    let error = with_key(1).open_on(service, "s").unwrap_err();
    assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains("move it away"), "{error}");
}
