//! The main program of the benchmarks.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    pentad_bench::run()
}
