//! Stops a build for an unsupported system with one message. The compiler would report many missing
//! functions.
//!
//! Also sets `cfg(optimized)`. The read path forces inlining only then, because an unoptimised build would copy tens
//! of kilobytes of code into each call of `get`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(optimized)");
    if std::env::var("OPT_LEVEL").is_ok_and(|level| level != "0") {
        println!("cargo::rustc-cfg=optimized");
    }
    if ["CARGO_CFG_UNIX", "CARGO_CFG_WINDOWS"].iter().all(|family| std::env::var_os(family).is_none()) {
        println!("cargo::error=Pentad needs Windows or a Unix system, such as Linux.");
    }
}
