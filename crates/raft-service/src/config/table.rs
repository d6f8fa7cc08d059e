//! The table of a service's settings. Each row works as a flag, an environment variable, and a line
//! in a file, and `--help` lists the rows in this order.
//!
//! To add a setting, add its row here and read its value in `Config::read`.
//!
//! We rejected TOML for these settings, because it would need its own precedence rules and error
//! messages.

use raft_runtime::Settings;

use super::setting::Setting;
use crate::commands::is_argument;

/// One setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    /// The name in a file, such as `data_dir`. The flag is `--data-dir`.
    pub(crate) name: &'static str,
    /// What `--help` shows in place of the value, such as `DIR` or [`SWITCH`].
    pub(crate) value: &'static str,
    pub(crate) help: &'static str,
}

/// The placeholder of a setting that is `true` or `false`. Its flag may omit the value.
pub(crate) const SWITCH: &str = "BOOL";

const fn row(name: &'static str, value: &'static str, help: &'static str) -> Row {
    Row { name, value, help }
}

/// The settings under their headings.
const SECTIONS: &[(&str, &[Row])] = &[
    ("Node", NODE),
    ("Peers", PEERS),
    ("Clients", CLIENTS),
    ("Monitoring", MONITORING),
    ("Administration", ADMINISTRATION),
    ("Backups", BACKUPS),
    ("Raft tuning", TUNING),
];

#[rustfmt::skip]
const NODE: &[Row] = &[
    row("data_dir", "DIR", "Directory for the log and snapshots (required)"),
    row("id", "NUMBER", "This node's ID, starting at 1 (required)"),
    row("members", "LIST",
        "Initial members, such as 1=10.0.0.1:7000,2=10.0.0.2:7000 (required unless the node \
         joins)"),
    row("join", SWITCH, "Wait to be added to an existing group [default: false]"),
    row("cluster", "NUMBER", "ID that keeps this cluster apart from others [default: 0]"),
    row("shutdown_delay", "TIME",
        "How long to keep serving after /readyz has failed for a shutdown [default: 0]"),
    row("shutdown_timeout", "TIME",
        "How long running requests may take to finish after that [default: 5s]"),
];

#[rustfmt::skip]
const PEERS: &[Row] = &[
    row("address", "HOST:PORT", "Where peers reach this node [default: its entry in members]"),
    row("listen_peers", "HOST:PORT", "Where to listen for peers [default: address]"),
    row("peer_cert_file", "FILE",
        "Certificate that this node presents to its peers [default: no TLS]"),
    row("peer_key_file", "FILE", "Private key of that certificate (required with TLS)"),
    row("peer_ca_file", "FILE", "CA that signs the peers' certificates (required with TLS)"),
    row("peer_allowed_names", "LIST",
        "Accept only peer certificates with these names [default: any]"),
    row("peer_plaintext", SWITCH, "Allow peers without TLS beyond loopback [default: false]"),
];

#[rustfmt::skip]
const CLIENTS: &[Row] = &[
    row("listen_clients", "HOST:PORT", "Where to listen for remote clients [default: nowhere]"),
    row("advertise_clients", "HOST:PORT",
        "Where clients are told to reach this node [default: listen_clients]"),
    row("client_cert_file", "FILE",
        "Certificate that this node presents to its clients [default: no TLS]"),
    row("client_key_file", "FILE", "Private key of that certificate (required with TLS)"),
    row("client_ca_file", "FILE", "CA that signs the clients' certificates (required with TLS)"),
    row("client_allowed_names", "LIST",
        "Accept only client certificates with these names [default: any]"),
    row("client_plaintext", SWITCH, "Allow clients without TLS beyond loopback [default: false]"),
    row("client_connections_max", "NUMBER", "Maximum number of client connections [default: 1024]"),
];

#[rustfmt::skip]
const MONITORING: &[Row] = &[
    row("listen_monitoring", "HOST:PORT",
        "Where to serve /metrics, /livez, and /readyz [default: nowhere]"),
    row("log_level", "LEVEL", "Lowest level to log: debug, info, warn, or error [default: info]"),
    row("log_format", "FORMAT", "Form of a log line: json or text [default: json]"),
];

#[rustfmt::skip]
const ADMINISTRATION: &[Row] = &[
    row("listen_admin", "HOST:PORT", "Where to serve raftctl and the console [default: off]"),
    row("advertise_admin", "HOST:PORT",
        "Where raftctl --cluster reaches this node [default: listen_admin]"),
    row("admin_cert_file", "FILE",
        "Certificate that this node presents to administrators (required with TLS)"),
    row("admin_key_file", "FILE", "Private key of that certificate (required with TLS)"),
    row("admin_ca_file", "FILE",
        "CA that signs the administrators' certificates (required with TLS)"),
    row("admin_allowed_names", "LIST",
        "Common names of the administrators' certificates (required with TLS)"),
    row("admin_plaintext", SWITCH,
        "Let anyone on this machine administer, without TLS [default: false]"),
];

#[rustfmt::skip]
pub(super) const BACKUPS: &[Row] = &[
    row("backup_url", "URL",
        "Directory or s3://BUCKET/PREFIX for continuous backups [default: none]"),
    row("backup_interval", "TIME", "Time between full backups [default: 1h]"),
    row("backup_log_interval", "TIME", "How often new writes are backed up [default: 3s]"),
    row("backup_retention_age", "TIME", "How long to keep backups, or 0 [default: 72h]"),
    row("backup_retention_count", "NUMBER", "Full backups to keep, 0 for all [default: 0]"),
    row("backup_recipients", "LIST",
        "Public keys from age-keygen to encrypt backups for [default: no encryption]"),
];

#[rustfmt::skip]
pub(super) const TUNING: &[Row] = &[
    row("bootstrap_delay", "TIME",
        "How long an empty node or a sole voter waits for other members to call [default: the \
         time that they need to reconnect]"),
    row("healing", SWITCH, "Let the leader readmit or replace failed members [default: false]"),
    row("voters_max", "NUMBER",
        "Most voters that healing keeps, which turns it on [default: no limit]"),
    row("heartbeat_interval", "TIME", "How often the leader sends heartbeats [default: 50ms]"),
    row("election_timeout_min", "TIME",
        "Shortest wait for the leader before an election [default: 500ms]"),
    row("election_timeout_max", "TIME",
        "Longest wait for the leader before an election [default: 1s]"),
    row("adaptive_election_timeout_max", "TIME",
        "Adapt the election timeout to the round-trip time, up to this limit [default: not \
         adapted]"),
    row("pre_vote", SWITCH, "Check that an election can be won before starting it [default: true]"),
    row("forwarding", SWITCH, "Let a follower forward commands to the leader [default: true]"),
    row("preferred_leaders", "LIST",
        "IDs of the nodes that should lead, in order [default: any node]"),
    row("leader_placement", SWITCH, "Move leadership away from a slow leader [default: false]"),
    row("lease_reads_drift_ppm", "NUMBER",
        "Allow lease reads, assuming that clocks drift by at most this many parts per million \
         [default: no lease reads]"),
    row("snapshot_entries", "NUMBER", "Log entries between snapshots, or 0 [default: 100000]"),
    row("snapshot_bytes", "SIZE", "Bytes of log between snapshots, or 0 [default: 256MiB]"),
    row("snapshot_keep_entries", "NUMBER",
        "Entries to keep after a snapshot, for lagging followers [default: 5000]"),
    row("snapshot_keep_bytes", "SIZE", "Largest total size of those entries [default: 64MiB]"),
    row("snapshot_pinned_bytes_max", "SIZE",
        "Log to keep for a follower that installs a snapshot; only the default grows with the \
         state [default: 1GiB]"),
    row("command_bytes_max", "SIZE", "Largest command or query [default: 8MiB]"),
    row("uncommitted_bytes_max", "SIZE",
        "Uncommitted entries at which the leader rejects commands [default: 64MiB]"),
    row("inflight_bytes_max", "SIZE", "Most bytes in flight to one follower [default: 8MiB]"),
    row("inflight_entries_max", "NUMBER",
        "Most entries in flight to one follower [default: 65536]"),
    row("message_bytes_max", "SIZE", "Largest batch of entries in one message [default: 1MiB]"),
    row("persist_bytes_max", "SIZE", "Largest batch of entries in one disk write [default: 4MiB]"),
    row("apply_bytes_max", "SIZE",
        "Largest batch of entries for the state machine [default: 1MiB]"),
    row("apply_backlog_bytes_max", "SIZE",
        "Most entries that wait for the state machine [default: 16MiB]"),
    row("log_cache_bytes_max", "SIZE", "Recent entries to keep in memory [default: 8MiB]"),
    row("waiting_reads_max", "NUMBER", "Most reads that wait for a quorum [default: 65536]"),
    row("forwarded_bytes_max", "SIZE",
        "Most commands that a follower has forwarded and not seen in the log [default: 64MiB]"),
];

/// Returns the problem with a setting's value, if it has one.
type Check = Box<dyn Fn(&Settings) -> Option<String> + Send + Sync>;

/// The settings and ports that the application has declared.
#[derive(Default)]
pub(crate) struct Declared {
    rows: Vec<Row>,
    /// The name and the check of each setting that was declared with `with_setting`.
    pub(crate) checks: Vec<(&'static str, Check)>,
    pub(crate) ports: Vec<&'static str>,
}

impl Declared {
    pub(crate) fn add_setting<T: 'static>(&mut self, setting: Setting<T>, help: &str) {
        self.add(setting.name.to_owned(), setting.placeholder, setting.described(help));
        self.checks.push((setting.name, Box::new(move |all| setting.read(all).err())));
    }

    /// Adds the settings that the client port has too.
    pub(crate) fn add_port(&mut self, name: &'static str, help: &str) {
        self.add(format!("listen_{name}"), "HOST:PORT", format!("{help} [default: nowhere]"));
        for Row { name: model, value, help } in CLIENTS {
            if let Some(suffix) = model.strip_prefix("client_") {
                self.add(format!("{name}_{suffix}"), value, (*help).to_owned());
            }
        }
        self.ports.push(name);
    }

    fn add(&mut self, name: String, value: &'static str, help: String) {
        assert!(self.all().all(|(_, row)| row.name != name), "{name} is already a setting");
        assert!(name != FILE && !is_argument(&name), "{name} is already an argument of a command");
        // clap and `Settings` need texts that live forever, and a process has only a few of them.
        self.rows.push(row(name.leak(), value, help.leak()));
    }

    /// Returns every setting with its heading.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, Row)> {
        let sections =
            [("Application", &self.rows[..])].into_iter().chain(SECTIONS.iter().copied());
        sections.flat_map(|(heading, rows)| rows.iter().map(move |row| (heading, *row)))
    }

    /// Returns empty settings that accept every name in the table.
    pub(crate) fn empty_settings(&self) -> Settings {
        let names = self.all().map(|(_, row)| row.name);
        let own = names.filter(|name| Settings::described().all(|(known, _)| known != *name));
        // A file can't name another file, but the variable that names the file must not look
        // unknown.
        Settings::new().with_own(own).with_own([FILE])
    }
}

/// The flag and variable that name the file with the settings.
pub(crate) const FILE: &str = "config";
