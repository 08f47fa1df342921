//! Stops a build for an unsupported system with one message. The compiler would report many missing
//! Unix functions.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_WINDOWS").is_some() {
        println!("cargo::error=Pentad does not run on Windows, so build and run it in WSL 2.");
    } else if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!("cargo::error=Pentad needs a Unix system, such as Linux.");
    }
}
