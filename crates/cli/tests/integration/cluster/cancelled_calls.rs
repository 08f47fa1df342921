//! F35: a client cancels many calls at once, on each port that speaks gRPC.
//!
//! The test writes the frames of HTTP/2 itself (RFC 9113), because a library never sends a call that was cancelled
//! early enough.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use pentad_testkit::{PATIENCE, Process, free_address};

use crate::support::Sandbox;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The default of `--streams-max`.
const STREAMS: u32 = 1_024;

// The types of frames.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// The error code of a cancelled or expired call.
const CANCEL: u32 = 8;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A call without a message. Every port answers it, if only with an error.
fn call(stream: u32) -> Vec<u8> {
    // In HPACK: the method POST, the scheme http, the path /, and the name `content-type` with a value.
    frame(HEADERS, END_STREAM | END_HEADERS, stream, b"\x83\x86\x84\x0f\x10\x10application/grpc")
}

/// Reads up to the answer on `stream`. Fails with the reason if the server ends the connection.
fn await_answer(connection: &mut TcpStream, stream: u32) -> Result<(), String> {
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).map_err(|error| error.to_string())?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        connection.read_exact(&mut payload).map_err(|error| error.to_string())?;
        match head[3] {
            GOAWAY => return Err(payload.escape_ascii().to_string()),
            HEADERS if head[5..] == stream.to_be_bytes() => return Ok(()),
            _ => {}
        }
    }
}

/// Sends all calls and their cancellations at once, as a server finds them after a pause. Then makes one more call.
fn cancel_calls_and_go_on(address: &str) -> Result<(), String> {
    let mut bytes = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    // The streams of a client have odd numbers.
    let last_stream = 2 * STREAMS + 1;
    for stream in (1..last_stream).step_by(2) {
        bytes.extend(call(stream));
        bytes.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }
    bytes.extend(call(last_stream));
    let mut connection = TcpStream::connect(address).unwrap();
    connection.set_read_timeout(Some(PATIENCE)).unwrap();
    connection.write_all(&bytes).map_err(|error| error.to_string())?;
    await_answer(&mut connection, last_stream)
}

/// Thirty calls of etcd expired while the server paused. `h2` took that for an attack, and ended the connection with
/// its watches and leases. The port of d-engine did the same, and Pentad's own port after 64 calls.
#[test]
fn f35_a_client_that_cancels_all_its_calls_keeps_its_connection() {
    let sandbox = Sandbox::new();
    let ports = ["--listen", "--etcd", "--d-engine"].map(|option| (option, free_address()));
    let mut command = sandbox.pentad(&["serve", "--insecure", "--standalone"]);
    for (option, address) in &ports {
        command.args([option, address.as_str()]);
    }
    let _server = Process::serve(command.stderr(Stdio::null()));
    let outcomes = ports.map(|(option, address)| (option, cancel_calls_and_go_on(&address)));
    assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{outcomes:?}");
}
