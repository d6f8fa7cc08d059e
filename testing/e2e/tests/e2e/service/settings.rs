//! A service's command line and settings, including mistakes in them.

use std::fs;

use raft_runtime::remote::Client;
use raft_runtime::{Consistency, GroupId, Protection, Tls};
use raft_tests::{Stock, StockService, TIMEOUT, eventually};

use super::printed;
use crate::library_tls::Authority;

#[tokio::test]
async fn help_lists_the_commands_and_every_setting() {
    let service = StockService::new(1);
    let help = printed(&service.run(1, &["--help"]).await, 0);
    for word in ["serve", "check-config", "recover", "STOCK_DATA_DIR", "Exit status"] {
        assert!(help.contains(word), "{word}: {help}");
    }
    let help = printed(&service.run(1, &["serve", "--help"]).await, 0);
    for flag in ["--config", "--data-dir", "--join", "--peer-ca-file", "--heartbeat-interval"] {
        assert!(help.contains(flag), "{flag}: {help}");
    }
    let version = printed(&service.run(1, &["--version"]).await, 0);
    assert_eq!(version, format!("stock {}\n", env!("CARGO_PKG_VERSION")));
    assert!(printed(&service.run(1, &[]).await, 1).contains("Usage"));
}

#[tokio::test]
async fn a_flag_overrides_a_variable_and_a_variable_overrides_the_file() {
    let service = StockService::new(1);
    service.configure("log_level = warn\nlog_format = json\nheartbeat_interval = 10ms");
    let mut command = service.command(1, &["check-config", "--heartbeat-interval=30ms"]);
    command.env("STOCK_LOG_FORMAT", "text").env("STOCK_HEARTBEAT_INTERVAL", "20ms");
    // Kubernetes sets this variable for a service named `stock`.
    command.env("STOCK_SERVICE_HOST", "127.0.0.1");
    let text = printed(&command.output().unwrap(), 0);
    for line in [
        "log_level = warn  # stock.conf:3",
        "log_format = text  # STOCK_LOG_FORMAT",
        "heartbeat_interval = 30ms  # --heartbeat-interval",
        "the settings are valid",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert!(!service.data_dir(1).exists());
}

#[tokio::test]
async fn a_mistake_is_explained_before_anything_is_written() {
    let service = StockService::new(1);
    let tls = ["--peer-cert-file=no.crt", "--peer-key-file=no.key", "--peer-ca-file=no.crt"];
    for (flags, expected) in [
        (&["--datadir=x"][..], "--data-dir"),
        (&["--config=missing.conf"], "cannot read the settings: missing.conf"),
        (&["--election-timeout-min=soon"], "--election-timeout-min: invalid election_timeout_min"),
        (&["--client-ca-file=ca.crt"], "must be set together"),
        (&["--peer-plaintext"], "a client could pose as a peer"),
        (&tls, "no."),
    ] {
        for command in ["serve", "check-config"] {
            let text = printed(&service.run(1, &[&[command], flags].concat()).await, 1);
            assert!(text.contains(expected), "{command} {flags:?}: {text}");
        }
    }
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let flag = format!("--listen-monitoring={}", taken.local_addr().unwrap());
    assert!(printed(&service.run(1, &["serve", &flag]).await, 1).contains("(listen_monitoring)"));
    for port in ["peers", "clients"] {
        let flag = format!("--listen-{port}={}", taken.local_addr().unwrap());
        assert!(printed(&service.run(1, &["serve", &flag]).await, 1).contains("already in use"));
    }
    assert_eq!(fs::read_dir(service.dir()).unwrap().count(), 1, "only the settings exist");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tls_a_client_needs_an_allowed_name_and_the_permission_of_the_application() {
    let mut service = StockService::new(1);
    let [peers, clients] = ["peer", "client"].map(|port| Authority::new(service.dir(), port, None));
    // The node presents the same certificate on both ports, but each port trusts its own CA.
    peers.tls("node", &peers);
    for port in ["peer", "client"] {
        service.configure(&format!(
            "{port}_cert_file = peer.node.crt\n{port}_key_file = peer.node.key\n\
             {port}_ca_file = {port}"
        ));
    }
    service.start(1, &["--client-allowed-names=checkout,reports"]);
    service.ready(1).await;

    let address = service.client_address(1);
    let connect = |tls: &Tls| Client::connect_with([&address], Protection::Tls(tls.clone()));
    let group = async |name| {
        let tls = clients.tls(name, &peers);
        let client = eventually("a client connects", || connect(&tls)).await;
        client.group::<Stock>(GroupId::ZERO).with_timeout(TIMEOUT)
    };
    assert_eq!(group("checkout").await.propose(("apples".into(), 2)).await.unwrap(), 2);
    let reports = group("reports").await;
    let refused = reports.propose(("apples".into(), 1)).await.unwrap_err().to_string();
    assert!(refused.contains("permission"), "{refused}");
    assert_eq!(reports.query(Consistency::Linearizable, "apples".into()).await, Ok(2));
    assert!(connect(&clients.tls("intern", &peers)).await.is_err());
}

#[tokio::test]
async fn the_peer_port_must_not_accept_the_certificates_of_administrators() {
    let service = StockService::new(1);
    let [ca, _] = ["ca", "admins"].map(|name| Authority::new(service.dir(), name, None));
    ca.tls("node", &ca);
    for port in ["peer", "admin"] {
        service.configure(&format!(
            "{port}_cert_file = ca.node.crt\n{port}_key_file = ca.node.key\n{port}_ca_file = ca"
        ));
    }
    service.configure("listen_admin = 127.0.0.1:0\nadmin_allowed_names = alice");
    let refusal = printed(&service.run(1, &["check-config"]).await, 1);
    assert!(refusal.contains("admin_ca_file could pose as a peer"), "{refusal}");
    for remedy in ["--peer-allowed-names=node", "--admin-ca-file=admins"] {
        printed(&service.run(1, &["check-config", remedy]).await, 0);
    }
}
