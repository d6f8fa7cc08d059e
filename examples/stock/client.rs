//! A client of the service in `main.rs`. It prints an item's quantity, after adding to it if you
//! pass a number. For TLS, set `CLIENT_CERT`, `CLIENT_KEY`, and `CLIENT_CA` to the paths of the
//! client's certificate, its key, and the certificate of the nodes' CA.
//!
//! Run it with `cargo run --example stock_client -- 127.0.0.1:7001 apples 5`.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
pub mod stock;

use std::env;

use raft_runtime::remote::Client;
use raft_runtime::{Consistency, GroupId, Protection, Tls};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = env::args().skip(1);
    let (Some(nodes), Some(item)) = (arguments.next(), arguments.next()) else {
        return Err("usage: stock_client ADDRESS,... ITEM [QUANTITY]".into());
    };
    let protection = match ["CLIENT_CERT", "CLIENT_KEY", "CLIENT_CA"].map(env::var_os) {
        [Some(cert), Some(key), Some(ca)] => Protection::Tls(Tls::mutual(cert, key, ca)),
        [None, None, None] => Protection::ThisMachine,
        _ => return Err("for TLS, set all of CLIENT_CERT, CLIENT_KEY, and CLIENT_CA".into()),
    };
    let client = Client::connect_with(nodes.split(','), protection).await?;
    let stock = client.group::<stock::Stock>(GroupId::ZERO);
    let quantity = match arguments.next() {
        Some(more) => stock.propose((item, more.parse()?)).await?,
        None => stock.query(Consistency::Linearizable, item).await?,
    };
    println!("{quantity}");
    Ok(())
}
