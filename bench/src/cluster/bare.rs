//! The least time that a replicated put needs on this machine: a sync, and a round trip to another process.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use super::load::failed;
use super::program::Program;
use crate::error::Result;
use crate::measure::Latencies;
use crate::workloads::{RawFile, RawKind};

/// The approximate sizes of a put and its answer on the wire.
const ASKED_BYTES: usize = 300;
const ANSWERED_BYTES: usize = 32;

/// The other process. It prints its address, and answers one connection until that closes.
pub(crate) fn serve_echo() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(failed("listen"))?;
    println!("{}", listener.local_addr().map_err(failed("listen"))?);
    let (mut stream, _) = listener.accept().map_err(failed("accept"))?;
    stream.set_nodelay(true).map_err(failed("accept"))?;
    loop {
        match stream.read_exact(&mut [0; ASKED_BYTES]) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            read => read.map_err(failed("echo"))?,
        }
        stream.write_all(&[7; ANSWERED_BYTES]).map_err(failed("echo"))?;
    }
}

/// The times of the disk and of the loopback interface, without other load.
pub(super) struct Baselines {
    /// It is dropped first, which ends the echo.
    stream: TcpStream,
    _echo: Program,
    file: RawFile,
    syncs: Latencies,
    round_trips: Latencies,
}

impl Baselines {
    pub(super) fn new(directory: &Path) -> Result<Self> {
        let file = RawFile::create(directory, RawKind::Allocated, 64 << 20)?;
        let mut echo = Program::again(&["cluster-echo"])?;
        let stream = TcpStream::connect(echo.hear()?).map_err(failed("connect"))?;
        stream.set_nodelay(true).map_err(failed("connect"))?;
        Ok(Self { stream, _echo: echo, file, syncs: Latencies::default(), round_trips: Latencies::default() })
    }

    /// Times syncs for `duration`, and then round trips for as long.
    pub(super) fn measure(&mut self, duration: Duration) -> Result<()> {
        let record = [0x5a; ASKED_BYTES];
        self.syncs.append(timed(duration, || self.file.append(&record))?);
        self.round_trips.append(timed(duration, || {
            self.stream.write_all(&record).map_err(failed("echo"))?;
            self.stream.read_exact(&mut [0; ANSWERED_BYTES]).map_err(failed("echo"))
        })?);
        Ok(())
    }

    /// The median sync plus the median round trip.
    pub(super) fn total_us(&mut self) -> f64 {
        self.syncs.quantile_us(500) + self.round_trips.quantile_us(500)
    }
}

fn timed(limit: Duration, mut work: impl FnMut() -> Result<()>) -> Result<Latencies> {
    let (begun, mut times) = (Instant::now(), Latencies::with_capacity(65_536));
    while begun.elapsed() < limit {
        let before = Instant::now();
        work()?;
        times.push(before.elapsed());
    }
    Ok(times)
}
