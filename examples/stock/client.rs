//! A client of the service in `main.rs`, for nodes on this machine. It prints an item's quantity,
//! after adding to it if you pass a number.
//!
//! Run it with `cargo run --example stock_client -- 127.0.0.1:7001 apples 5`.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
pub mod stock;

use raft_runtime::remote::Client;
use raft_runtime::{Consistency, GroupId};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(nodes), Some(item)) = (arguments.next(), arguments.next()) else {
        return Err("usage: stock_client ADDRESS,... ITEM [QUANTITY]".into());
    };
    let stock = Client::connect(nodes.split(',')).await?.group::<stock::Stock>(GroupId::ZERO);
    let quantity = match arguments.next() {
        Some(more) => stock.propose((item, more.parse()?)).await?,
        None => stock.query(Consistency::Linearizable, item).await?,
    };
    println!("{quantity}");
    Ok(())
}
