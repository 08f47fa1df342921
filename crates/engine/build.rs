//! Stops a build for an unsupported system with one message. The compiler would report many missing
//! functions.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if ["CARGO_CFG_UNIX", "CARGO_CFG_WINDOWS"].iter().all(|family| std::env::var_os(family).is_none()) {
        println!("cargo::error=Pentad needs Windows or a Unix system, such as Linux.");
    }
}
