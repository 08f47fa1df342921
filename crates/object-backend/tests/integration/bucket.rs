//! Stores in a bucket of a real server that speaks S3. Skipped where none is installed; see `server.rs`.

use pentad_object_backend::{ErrorKind, Fenced, ObjectBackend, StoreEngine};
use pentad_traits::conformance::{block_on, data_store_writer, kv_backend};

use crate::conformance::{
    assert_conforms_skipping, client_api_conforms, data_store_reader_conforms, store_engine_conforms,
};
use crate::server::Server;
use crate::stores::Stores;

#[test]
fn all_five_interfaces_conform_in_a_bucket() {
    let Some(server) = Server::start("all_five_interfaces_conform_in_a_bucket") else { return };
    let stores = Stores::below(&server.url(), server.options());
    client_api_conforms(&stores);
    assert_conforms_skipping(&block_on(kv_backend::run(&stores)), &[]);
    store_engine_conforms(&stores);
    data_store_reader_conforms(&stores);
    assert_conforms_skipping(&block_on(data_store_writer::run(&stores)), &[]);
}

#[test]
fn a_server_that_is_killed_amid_commits_loses_nothing_that_was_acknowledged() {
    let name = "a_server_that_is_killed_amid_commits_loses_nothing_that_was_acknowledged";
    let Some(mut server) = Server::start(name) else { return };
    let url = format!("{}/killed", server.url());
    let open = |server: &Server| server.options().open(&url).unwrap();
    let put = |backend: &ObjectBackend, number: u64| {
        backend.put_batch(&[(number.to_string().into(), number.to_string().into())])
    };
    let backend = open(&server);
    for number in 1..=20 {
        assert_eq!(put(&backend, number), Ok(number));
    }
    server.kill();
    let error = put(&backend, 21).unwrap_err();
    assert!(error.contains("reopen the store to find out"), "{error}");
    server.restart();
    drop(backend);

    let backend = open(&server);
    let present = backend.current_sequence();
    assert!(present == 20 || present == 21, "{present}");
    for number in 1..=present {
        let value = Some(number.to_string().into());
        assert_eq!(StoreEngine::get(&backend, number.to_string().as_bytes()), Ok(value));
    }
    assert_eq!(put(&backend, present + 1), Ok(present + 1));

    assert_eq!(server.options().open(&url).unwrap_err().kind(), ErrorKind::Locked);
    let second = server.options().take_over(true).open(&url).unwrap();
    assert_eq!(put(&second, present + 2), Ok(present + 2));
    let mut batch = pentad_keyspace::Batch::new();
    batch.put("late", "v");
    let error = backend.keyspace().commit_blocking(batch).unwrap_err();
    assert!(error.cause::<Fenced>().is_some(), "{error}");
    let reader = server.options().open_reader(&url).unwrap();
    assert_eq!(reader.current_sequence(), present + 2);
    assert_eq!(StoreEngine::get(&reader, b"late"), Ok(None));
}

#[test]
fn wrong_credentials_are_an_error_that_names_the_store() {
    let Some(server) = Server::start("wrong_credentials_are_an_error_that_names_the_store") else { return };
    let url = format!("{}/refused", server.url());
    let error = server.options().credentials("test-key", "guessed").open(&url).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains(&url) && !error.to_string().contains("guessed"), "{error}");
}
