//! The second program of the README. Its argument is an address: a path, `pentad://…` or `s3://…`.

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or("data.pentad".into());
    let store = pentad_any::AsyncStore::open(address).await?;
    store.put("stock:tea", "3").await?;
    let before = store.snapshot().await?;
    let sale = store.try_transact(async |sale| {
        let left = sale.increment("stock:tea", -1).await?;
        anyhow::ensure!(left >= 0, "the tea is sold out"); // an error discards the writes
        let number = sale.increment("orders", 1).await?;
        sale.put(format!("order:{number}"), "tea");
        anyhow::Ok(())
    });
    sale.await?;
    println!("{:?}, then {:?}", before.get("stock:tea").await?, store.get("stock:tea").await?);
    Ok(store.close().await?)
}
