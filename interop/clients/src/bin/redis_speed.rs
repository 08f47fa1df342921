//! Measures one node beside Redis. `cargo xtask redis --bench` runs it.

fn main() {
    pentad_interop_clients::compare_with_redis();
}
