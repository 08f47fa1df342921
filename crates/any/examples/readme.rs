//! The program of the README. `cargo xtask examples` runs it, and a test of that task compares the two.

fn main() -> Result<(), pentad_any::Error> {
    let store = pentad_any::Store::open("data.pentad")?;
    store.put("user:1", "Ada")?; // durable when it returns
    for row in store.prefix("user:") {
        let (key, value) = row?; // the value is read in place, not copied
        println!("{key:?} = {value:?}");
    }
    Ok(())
}
