//! The table of a service's settings. Each row works as a flag, an environment variable, and a line
//! in a file, and `--help` lists the rows in this order.
//!
//! To add a setting, add its row here and read its value in `Config::read`.

use raft_runtime::Settings;

/// One setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// The name in a file, such as `data_dir`. The flag is `--data-dir`.
    pub(crate) name: &'static str,
    /// What `--help` shows in place of the value, such as `DIR` or [`SWITCH`].
    pub(crate) value: &'static str,
    pub(crate) help: &'static str,
}

/// The placeholder of a setting that is `true` or `false`. Its flag may omit the value.
pub(crate) const SWITCH: &str = "BOOL";

pub(crate) const fn setting(
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> Setting {
    Setting { name, value, help }
}

/// The settings under their headings. The runtime's other settings follow under "Raft tuning".
pub(crate) const SECTIONS: &[(&str, &[Setting])] = &[
    ("Node", NODE),
    ("Peers", PEERS),
    ("Clients", CLIENTS),
    ("Monitoring", MONITORING),
    ("Administration", ADMINISTRATION),
    ("Backups", BACKUPS),
];

#[rustfmt::skip]
const NODE: &[Setting] = &[
    setting("data_dir", "DIR", "Directory for the log and snapshots (required)"),
    setting("id", "NUMBER", "This node's ID, starting at 1 (required)"),
    setting("members", "LIST", "Initial members, such as 1=10.0.0.1:7000,2=10.0.0.2:7000"),
    setting("join", SWITCH, "Wait to be added to an existing group instead of bootstrapping one"),
    setting("cluster", "NUMBER", "ID that keeps this cluster apart from others [default: 0]"),
];

#[rustfmt::skip]
const PEERS: &[Setting] = &[
    setting("address", "HOST:PORT", "Where peers reach this node [default: its entry in members]"),
    setting("listen_peers", "HOST:PORT", "Where to listen for peers [default: address]"),
    setting("peer_cert_file", "FILE", "Certificate that this node presents to its peers"),
    setting("peer_key_file", "FILE", "Private key of that certificate"),
    setting("peer_ca_file", "FILE", "CA that signs the peers' certificates"),
    setting("peer_allowed_names", "LIST", "Accept only peer certificates with one of these names"),
    setting("peer_plaintext", SWITCH, "Allow peers without TLS on an address other than loopback"),
];

#[rustfmt::skip]
const CLIENTS: &[Setting] = &[
    setting("listen_clients", "HOST:PORT", "Where to listen for remote clients [default: nowhere]"),
    setting("advertise_clients", "HOST:PORT", "Where clients are told to reach this node"),
    setting("client_cert_file", "FILE", "Certificate that this node presents to its clients"),
    setting("client_key_file", "FILE", "Private key of that certificate"),
    setting("client_ca_file", "FILE", "CA that signs the clients' certificates"),
    setting("client_allowed_names", "LIST", "Accept only client certificates with these names"),
    setting("client_plaintext", SWITCH, "Allow clients without TLS beyond loopback"),
    setting("client_connections_max", "NUMBER", "Maximum number of client connections"),
];

#[rustfmt::skip]
const MONITORING: &[Setting] = &[
    setting("listen_monitoring", "HOST:PORT", "Where to serve /metrics, /livez, and /readyz"),
    setting("log_level", "LEVEL", "debug, info (default), warn, or error"),
    setting("log_format", "FORMAT", "json (default) or text"),
];

#[rustfmt::skip]
const ADMINISTRATION: &[Setting] = &[
    setting("listen_admin", "HOST:PORT", "Where to serve raftctl and the console [default: off]"),
    setting("advertise_admin", "HOST:PORT", "Where raftctl --cluster reaches this node"),
    setting("admin_cert_file", "FILE", "Certificate that this node presents to administrators"),
    setting("admin_key_file", "FILE", "Private key of that certificate"),
    setting("admin_ca_file", "FILE", "CA that signs the administrators' certificates"),
    setting("admin_allowed_names", "LIST", "Common names of the administrators' certificates"),
    setting("admin_plaintext", SWITCH, "Let anyone on this machine administer, without TLS"),
];

#[rustfmt::skip]
pub(super) const BACKUPS: &[Setting] = &[
    setting("backup_url", "URL", "Directory or s3://BUCKET/PREFIX for continuous backups"),
    setting("backup_interval", "TIME", "Time between full backups [default: 1h]"),
    setting("backup_log_interval", "TIME", "How often new writes are backed up [default: 3s]"),
    setting("backup_retention_age", "TIME", "How long to keep backups, or 0 [default: 72h]"),
    setting("backup_retention_count", "NUMBER", "Full backups to keep, 0 for all [default: 0]"),
    setting("backup_recipients", "LIST", "Public keys from age-keygen to encrypt backups for"),
];

/// Returns every setting with its heading, including those that the application has declared.
pub(crate) fn all(application: &[Setting]) -> Vec<(&'static str, Setting)> {
    let mut all: Vec<_> = application.iter().map(|row| ("Application", *row)).collect();
    for (heading, rows) in SECTIONS {
        all.extend(rows.iter().map(|row| (*heading, *row)));
    }
    for (name, allowed) in Settings::described() {
        if all.iter().all(|(_, row)| row.name != name) {
            let value = if allowed == "true or false" { SWITCH } else { "VALUE" };
            all.push(("Raft tuning", setting(name, value, allowed)));
        }
    }
    all
}

/// Returns empty settings that accept every name in the table.
pub(crate) fn empty_settings(application: &[Setting]) -> Settings {
    let names = all(application).into_iter().map(|(_, row)| row.name);
    let own = names.filter(|name| Settings::described().all(|(known, _)| known != *name));
    // A file can't name another file, but the variable that names the file must not look unknown.
    Settings::new().with_own(own).with_own([FILE])
}

/// The flag and variable that name the file with the settings.
pub(crate) const FILE: &str = "config";
