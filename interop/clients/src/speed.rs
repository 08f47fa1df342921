//! Measures Pentad beside another server with the same client.
//!
//! Every server syncs a write before it answers. The two sides take turns, each with new data.

const PASSES: usize = 3;
/// The number of keys in a load.
pub const KEYS: u64 = 10_000;
/// The length of their values.
pub const VALUE_BYTES: usize = 100;

/// Names of loads with their operations per second.
pub type Rates = Vec<(String, f64)>;

/// Prints a table of the medians.
pub fn compare(name: &str, ours: impl Fn() -> Rates, theirs: impl Fn() -> Rates) {
    let passes: Vec<_> = (0..PASSES).map(|_| [ours(), theirs()]).collect();
    println!("\n| operations per second | Pentad | {name} | ratio |\n| --- | --- | --- | --- |");
    for (row, (load, _)) in passes[0][0].iter().enumerate() {
        let [ours, theirs] = [0, 1].map(|side| {
            let mut rates: Vec<f64> = passes.iter().map(|pass| pass[side][row].1).collect();
            rates.sort_by(f64::total_cmp);
            rates[PASSES / 2]
        });
        println!("| {load} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
    }
}
