//! A production service that keeps a shop's stock, with settings, TLS, logs, metrics, and probes.
//!
//! Start a single node with the following command, and then try `client.rs`:
//!
//! ```sh
//! cargo run --example stock -- serve --id 1 --members 1=127.0.0.1:7000 --data-dir stock-1 \
//!     --listen-clients 127.0.0.1:7001 --listen-monitoring 127.0.0.1:7002
//! ```
pub mod stock;

use raft_runtime::remote::Action;
use raft_service::Service;

fn main() -> std::process::ExitCode {
    Service::state("stock", stock::Stock::default)
        .with_version(env!("CARGO_PKG_VERSION"))
        // With TLS, only `checkout` may write. Without TLS, callers have no names.
        .with_clients(|caller, action| {
            action == Action::Query || caller.name.as_deref().is_none_or(|name| name == "checkout")
        })
        .main()
}
