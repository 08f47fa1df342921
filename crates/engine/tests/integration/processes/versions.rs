//! Writers with other versions of the protocol. The tests play the other end of the socket.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::mpsc::{self, Receiver, Sender};

use pentad_engine::env::Environment;
use pentad_engine::{ErrorKind, Expiry, Options};
use pentad_testkit::PATIENCE;

const PROTOCOL: u8 = 6;
const PROTOCOL_OF_0_1_3: u8 = 5;
/// Older protocols, and the words with which a refusal names them.
const OLDER: [(u8, &str); 2] =
    [(4, "Pentad 0.1.1 (protocol 4)"), (1, "Pentad from before 0.1.1 (protocol 1)")];
const REMEDY: &str = "stop that process, or upgrade it to 0.1.3";

/// A greeting is the version, a set flag and the number of a slot.
fn greeting(version: u8) -> [u8; 3] {
    [version, 1, 0]
}

/// Greets the leader of the store in `dir`. Returns the connection and the version in the answer.
fn greet(dir: &Path, version: u8) -> (UnixStream, u8) {
    let mut stream = UnixStream::connect(dir.join("socket")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(&greeting(version)).unwrap();
    let mut answer = [0];
    stream.read_exact(&mut answer).unwrap();
    (stream, answer[0])
}

/// Options that send their warnings to the receiver. Only one test may call this.
fn options_with_warnings() -> (Options, Receiver<String>) {
    static SENDER: OnceLock<Sender<String>> = OnceLock::new();
    let (sender, warnings) = mpsc::channel();
    SENDER.set(sender).unwrap();
    let options = Options::new().on_warning(|text| SENDER.get().unwrap().send(text.to_owned()).unwrap());
    (options, warnings)
}

#[test]
fn a_leader_refuses_an_older_member_and_warns_with_its_version() {
    let dir = tempfile::tempdir().unwrap();
    let (options, warnings) = options_with_warnings();
    let _leader = options.shared(true).open(dir.path()).unwrap();
    for (version, name) in OLDER {
        let (mut stream, answer) = greet(dir.path(), version);
        assert_eq!(answer, PROTOCOL_OF_0_1_3, "an older member gives up when it reads a newer version");
        assert_eq!(stream.read(&mut [0]).unwrap(), 0, "the leader ends the connection");
        let warning = warnings.try_recv().unwrap();
        assert!(warning.contains(name) && warning.contains(REMEDY), "{warning}");
    }
}

#[test]
fn a_leader_serves_members_of_0_1_3_and_newer_ones() {
    /// The command that writes a checkpoint.
    const CHECKPOINT: u8 = 5;
    let dir = tempfile::tempdir().unwrap();
    let _leader = Options::new().shared(true).open(dir.path()).unwrap();
    for version in [PROTOCOL_OF_0_1_3, PROTOCOL, PROTOCOL + 1] {
        let (mut stream, answer) = greet(dir.path(), version);
        assert_eq!(answer, version.min(PROTOCOL));
        stream.write_all(&[CHECKPOINT]).unwrap();
        let mut is_done = [0];
        stream.read_exact(&mut is_done).unwrap();
        assert_eq!(is_done, [1]);
    }
}

#[test]
fn a_member_refuses_an_older_leader_and_names_its_version() {
    let dir = tempfile::tempdir().unwrap();
    let environment = Environment { background: false, ..Environment::real() };
    let options = Options::new().environment(environment).shared(true);
    let leader = options.open(dir.path()).unwrap();
    let member = options.open(dir.path()).unwrap();
    leader.put("key", "old").unwrap();
    // The real leader keeps the lock, and the test answers in its place.
    let socket = dir.path().join("socket");
    let moved_socket = dir.path().join("moved");
    std::fs::rename(&socket, &moved_socket).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();

    for (version, name) in OLDER {
        std::thread::scope(|scope| {
            let put = scope.spawn(|| member.put("key", "new"));
            let (mut stream, _) = listener.accept().unwrap();
            let mut received = [0; 3];
            stream.read_exact(&mut received).unwrap();
            assert_eq!(received, greeting(PROTOCOL));
            stream.write_all(&[version]).unwrap();
            assert_eq!(stream.read(&mut [0]).unwrap(), 0, "the member sends no request");

            let error = put.join().unwrap().unwrap_err();
            let text = error.to_string();
            assert_eq!(error.kind(), ErrorKind::Locked, "{text}");
            assert!([name, REMEDY, "nothing was written"].iter().all(|part| text.contains(part)), "{text}");
        });
        assert_eq!(member.get("key").unwrap().unwrap()[..], *b"old");
    }

    // The same handle writes again once the leader has a version that it knows.
    std::fs::rename(&moved_socket, &socket).unwrap();
    member.put("key", "new").unwrap();
}

/// A leader of 0.1.3 knows only the increment that removes the deadline, and ends the connection at any other.
#[test]
fn f47_a_member_sends_a_leader_of_0_1_3_no_write_that_keeps_a_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let environment = Environment { background: false, ..Environment::real() };
    let options = Options::new().environment(environment).shared(true);
    let _leader = options.open(dir.path()).unwrap();
    let member = options.open(dir.path()).unwrap();
    // The test greets the real leader in the name of an older member, and then passes all bytes on.
    let (mut to_leader, answer) = greet(dir.path(), PROTOCOL_OF_0_1_3);
    let socket = dir.path().join("socket");
    std::fs::remove_file(&socket).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();

    std::thread::scope(|scope| {
        let relay = scope.spawn(move || {
            let (mut to_member, _) = listener.accept().unwrap();
            to_member.read_exact(&mut [0; 3]).unwrap();
            to_member.write_all(&[answer]).unwrap();
            let (mut from_leader, mut back) =
                (to_leader.try_clone().unwrap(), to_member.try_clone().unwrap());
            scope.spawn(move || std::io::copy(&mut from_leader, &mut back).unwrap());
            std::io::copy(&mut to_member, &mut to_leader).unwrap();
            to_leader.shutdown(std::net::Shutdown::Write).unwrap();
        });
        let put = member.put("n", "1");
        let refusals = [member.increment("n", 1).err(), member.put_expiring("n", "5", Expiry::Keep).err()];
        let value = member.get("n").unwrap().map(|value| value.to_vec());
        member.close().unwrap();
        relay.join().unwrap();

        put.unwrap();
        assert_eq!(value.unwrap(), b"1");
        for error in refusals.map(Option::unwrap) {
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            assert!(error.to_string().contains("runs Pentad 0.1.3"), "{error}");
        }
    });
}
