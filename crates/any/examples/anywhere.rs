//! The second program of the README. Its argument is an address: a path, `pentad://…` or `s3://…`.

#[tokio::main]
async fn main() -> Result<(), pentad_any::Error> {
    let address = std::env::args().nth(1).unwrap_or("data.pentad".into());
    use pentad_any::prelude::*;

    let store = pentad_any::AsyncStore::open(address).await?;
    store.put("stock:tea", "3").await?;
    let before = store.snapshot().await?;
    let sale = store.transact(async |sale| {
        let number = sale.prefix("order:").try_collect::<Vec<_>>().await?.len() + 1;
        sale.put("stock:tea", "2").put(format!("order:{number}"), "tea");
        Ok(())
    });
    sale.await?;
    println!("{:?}, then {:?}", before.get("stock:tea").await?, store.get("stock:tea").await?);
    store.close().await
}
