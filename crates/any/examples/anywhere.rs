//! The second program of the README. Its argument is an address: a path, `pentad://…` or `s3://…`.

fn main() -> Result<(), pentad_any::Error> {
    let address = std::env::args().nth(1).unwrap_or("data.pentad".into());
    let store = pentad_any::open(address)?;
    store.put("stock:tea", "3")?;
    let before = store.snapshot()?;
    store.transact(|sale| {
        let number = sale.prefix("order:").collect::<Result<Vec<_>, _>>()?.len() + 1;
        sale.put("stock:tea", "2").put(format!("order:{number}"), "tea");
        Ok(())
    })?;
    println!("{:?}, then {:?}", before.get("stock:tea")?, store.get("stock:tea")?);
    store.close()
}
