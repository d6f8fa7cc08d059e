//! Every flag: those that work, and those of etcd that do not.
//!
//! `docs_tests.rs` generates `docs/server/CONFIGURATION.md` from this table. The flags without
//! effect are listed in `ignored_flags.rs`.

use super::go_flags::{Flag, Kind};
use super::ignored_flags::{INEFFECTIVE, REFUSED};

/// A flag of the server, with its place in the help.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// Name and syntax.
    pub flag: Flag,
    /// Default value, as shown in the help.
    pub default: &'static str,
    /// One line of help.
    pub help: &'static str,
    /// The heading in the help.
    pub group: Group,
    /// How the server treats it.
    pub support: Support,
}

/// The headings of the help, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// This member: its name, its directory, its addresses.
    Member,
    /// The cluster it belongs to.
    Clustering,
    /// TLS and client certificates.
    Security,
    /// Elections, snapshots, durability.
    Raft,
    /// Keys, their history, and comparisons of the data.
    Store,
    /// Limits of client connections.
    Clients,
    /// Users and their tokens.
    Users,
    /// Logging.
    Logging,
    /// Flags that print a text and exit.
    Information,
    /// Known from etcd, without effect here.
    Compatibility,
}

impl Group {
    /// The heading.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Member => "Member",
            Self::Clustering => "Clustering",
            Self::Security => "TLS",
            Self::Raft => "Elections, snapshots and durability",
            Self::Store => "Store",
            Self::Clients => "Clients",
            Self::Users => "Users",
            Self::Logging => "Logging",
            Self::Information => "Information",
            Self::Compatibility => "Other flags of etcd",
        }
    }
}

/// How the server treats a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// Implemented.
    Works,
    /// The server accepts the flag, with a warning unless the value is `off`.
    Ineffective {
        /// The value that describes what the server does.
        off: &'static str,
        /// Why it has no effect, as the end of a sentence.
        why: &'static str,
    },
    /// The server refuses to start, unless the value is `off`.
    Refused {
        /// The value that requests nothing.
        off: &'static str,
        /// Why ignoring it would be wrong, as the end of a sentence.
        why: &'static str,
    },
}

/// The flags that work, in the order of the help.
pub static WORKING: &[Row] = &[
    works(Group::Member, "name", "default", "n1", "Name of this member, as in --initial-cluster."),
    works(
        Group::Member,
        "data-dir",
        "${name}.etcd",
        "/var/lib/raftd",
        "Data directory: write-ahead log and snapshots of this member.",
    ),
    works(
        Group::Member,
        "wal-dir",
        "",
        "/fast/raftd",
        "Directory of the write-ahead log, if it is not in the data directory.",
    ),
    works(
        Group::Member,
        "config-file",
        "",
        "/etc/raftd.yml",
        "Configuration file in etcd's format: names of flags without dashes, as key: value.",
    ),
    works(
        Group::Member,
        "listen-client-urls",
        "http://localhost:2379",
        "http://127.0.0.1:2379",
        "URLs to listen on for clients, comma-separated; also unix://PATH and unixs://PATH.",
    ),
    works(
        Group::Member,
        "advertise-client-urls",
        "http://localhost:2379",
        "http://10.0.0.1:2379",
        "Client URLs that this member announces to the cluster, comma-separated.",
    ),
    works(
        Group::Member,
        "listen-client-http-urls",
        "",
        "http://10.0.0.1:2378",
        "More URLs to listen on for clients. gRPC and JSON are served at all client URLs.",
    ),
    works(
        Group::Member,
        "listen-metrics-urls",
        "",
        "http://127.0.0.1:2381",
        "URLs to listen on for /metrics, /health, /livez and /readyz alone, comma-separated.",
    ),
    Row {
        flag: Flag { name: "enable-grpc-gateway", kind: Kind::Switch, example: "false" },
        default: "true",
        help: "Also serve the API as JSON, under /v3/ of the client URLs.",
        group: Group::Member,
        support: Support::Works,
    },
    works(
        Group::Member,
        "cors",
        "*",
        "https://console.example.org",
        "Origins whose web pages may use the JSON API, comma-separated; * for any.",
    ),
    works(
        Group::Member,
        "host-whitelist",
        "*",
        "etcd.example.org,127.0.0.1",
        "Hosts that requests over plain HTTP/1.1 may name, comma-separated; * for any.",
    ),
    works(
        Group::Member,
        "metrics",
        "basic",
        "extensive",
        "basic, or extensive to measure the duration of calls, too.",
    ),
    Row {
        flag: Flag { name: "console", kind: Kind::Switch, example: "false" },
        default: "true",
        help: "Serve a web page that shows the cluster, at /console of the client URLs.",
        group: Group::Member,
        support: Support::Works,
    },
    works(
        Group::Member,
        "listen-peer-urls",
        "http://localhost:2380",
        "http://10.0.0.1:2380",
        "URLs to listen on for peers, comma-separated.",
    ),
    works(
        Group::Clustering,
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "http://10.0.0.1:2380",
        "Peer URLs that this member announces, comma-separated; peers use one that they reach.",
    ),
    works(
        Group::Clustering,
        "initial-cluster",
        "default=http://localhost:2380",
        "n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380",
        "Initial members of the cluster as name=peer-url, comma-separated.",
    ),
    works(
        Group::Clustering,
        "initial-cluster-token",
        "etcd-cluster",
        "my-cluster",
        "Part of the cluster's id; must differ between clusters with the same peer URLs.",
    ),
    works(
        Group::Clustering,
        "initial-cluster-state",
        "new",
        "new",
        "For an empty data directory. auto: bootstrap a cluster once all initial members answer \
         that they are empty. new: a majority of them is enough. existing: join one, after \
         'raftctl member add'.",
    ),
    switch(
        Group::Clustering,
        "allow-downgrade",
        "Keep the formats of version 0.1, so that all members can go back to it. Meanwhile a \
         second bootstrap or lost writes may go unnoticed.",
    ),
    works(
        Group::Clustering,
        "preferred-leaders",
        "",
        "n1,n2",
        "Preferred leaders in order, by name or id; must be the same on all members.",
    ),
    works(
        Group::Security,
        "cert-file",
        "",
        "/etc/raftd/server.crt",
        "Certificate for client connections at https URLs, in PEM.",
    ),
    works(
        Group::Security,
        "key-file",
        "",
        "/etc/raftd/server.key",
        "Private key for --cert-file, in PEM.",
    ),
    works(
        Group::Security,
        "trusted-ca-file",
        "",
        "/etc/raftd/ca.crt",
        "CA certificates in PEM. Clients must present a certificate signed by one of them.",
    ),
    switch(
        Group::Security,
        "client-cert-auth",
        "Require client certificates, whose common name is the user; needs --trusted-ca-file.",
    ),
    works(
        Group::Security,
        "client-cert-allowed-cn",
        "",
        "kube-apiserver",
        "Allowed common names of client certificates, comma-separated.",
    ),
    works(
        Group::Security,
        "client-cert-allowed-hostname",
        "",
        "raft.example.org",
        "Allowed subject alternative names of client certificates, comma-separated.",
    ),
    works(
        Group::Security,
        "client-crl-file",
        "",
        "/etc/raftd/clients.crl",
        "Certificate revocation lists for client certificates, in PEM or DER.",
    ),
    switch(
        Group::Security,
        "auto-tls",
        "Generate a self-signed certificate for client connections; clients cannot verify it.",
    ),
    works(
        Group::Security,
        "peer-cert-file",
        "",
        "/etc/raftd/peer.crt",
        "Certificate for peer connections, incoming and outgoing, in PEM.",
    ),
    works(
        Group::Security,
        "peer-key-file",
        "",
        "/etc/raftd/peer.key",
        "Private key for --peer-cert-file, in PEM.",
    ),
    works(
        Group::Security,
        "peer-trusted-ca-file",
        "",
        "/etc/raftd/ca.crt",
        "CA certificates in PEM. Peers must present a certificate signed by one of them.",
    ),
    switch(
        Group::Security,
        "peer-client-cert-auth",
        "Accepted for etcd compatibility: with a CA, peers always authenticate each other.",
    ),
    works(
        Group::Security,
        "peer-cert-allowed-cn",
        "",
        "raftd",
        "Allowed common names of peer certificates, comma-separated.",
    ),
    works(
        Group::Security,
        "peer-cert-allowed-hostname",
        "",
        "raft.example.org",
        "Allowed subject alternative names of peer certificates, comma-separated.",
    ),
    works(
        Group::Security,
        "peer-crl-file",
        "",
        "/etc/raftd/peers.crl",
        "Certificate revocation lists for peer certificates, in PEM or DER.",
    ),
    switch(
        Group::Security,
        "peer-tls-transition",
        "Also accept plaintext from peers, while a cluster changes to TLS; see docs/server/TLS.md.",
    ),
    switch(
        Group::Security,
        "peer-auto-tls",
        "Generate a self-signed certificate for peer connections; peers cannot verify it.",
    ),
    works(
        Group::Security,
        "self-signed-cert-validity",
        "1",
        "1",
        "Validity of generated certificates, in years.",
    ),
    works(
        Group::Security,
        "tls-min-version",
        "TLS1.2",
        "TLS1.2",
        "Lowest TLS version: TLS1.2 or TLS1.3.",
    ),
    works(
        Group::Security,
        "tls-max-version",
        "TLS1.3",
        "TLS1.3",
        "Highest TLS version: TLS1.2 or TLS1.3.",
    ),
    works(
        Group::Security,
        "cipher-suites",
        "",
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "Cipher suites for TLS 1.2, with Go's names; those of TLS 1.3 are always offered.",
    ),
    works(
        Group::Raft,
        "heartbeat-interval",
        "100",
        "100",
        "Time between heartbeats of the leader, in milliseconds.",
    ),
    works(
        Group::Raft,
        "election-timeout",
        "1000",
        "1000",
        "Time without a leader until a member starts an election, in milliseconds.",
    ),
    works(
        Group::Raft,
        "snapshot-count",
        "10000",
        "10000",
        "Log entries between two snapshots; more if the store is large, see \
         docs/server/OPERATIONS.md.",
    ),
    works(
        Group::Raft,
        "snapshot-catchup-entries",
        "5000",
        "5000",
        "Log entries kept after a snapshot, for followers that are slightly behind.",
    ),
    works(
        Group::Raft,
        "snapshot-compression",
        "none",
        "zstd",
        "Compression of snapshots, on disk and between members: none or zstd.",
    ),
    works(
        Group::Raft,
        "sync-mode",
        "full",
        "full",
        "Durability of acknowledged writes: full, normal or none; see docs/server/OPERATIONS.md.",
    ),
    switch(Group::Raft, "unsafe-no-fsync", "The same as --sync-mode=none."),
    switch(
        Group::Raft,
        "accept-data-loss",
        "Start a single-member cluster on a damaged disk, without the data after the damage.",
    ),
    works(
        Group::Store,
        "auto-compaction-mode",
        "periodic",
        "revision",
        "Unit of --auto-compaction-retention: periodic (time) or revision (number).",
    ),
    works(
        Group::Store,
        "auto-compaction-retention",
        "0",
        "1h",
        "History to keep, such as 1h or a number of revisions; 0 keeps all of it.",
    ),
    works(
        Group::Store,
        "quota-backend-bytes",
        "2147483648",
        "8589934592",
        "Memory limit for keys, values and their history, in bytes; -1 for no limit.",
    ),
    switch(
        Group::Store,
        "initial-corrupt-check",
        "Compare the data of this member with that of its peers after the start.",
    ),
    time(
        Group::Store,
        "corrupt-check-time",
        "0",
        "1h",
        "Interval at which members compare their data; 0 for never.",
    ),
    switch(
        Group::Store,
        "compact-hash-check-enabled",
        "Compare the data of the members every --compact-hash-check-time.",
    ),
    time(
        Group::Store,
        "compact-hash-check-time",
        "1m",
        "1m",
        "Interval for --compact-hash-check-enabled.",
    ),
    works(
        Group::Store,
        "feature-gates",
        "",
        "InitialCorruptCheck=true",
        "etcd's gates InitialCorruptCheck and CompactHashCheck, which set the switches above.",
    ),
    works(
        Group::Clients,
        "max-request-bytes",
        "1572864",
        "1572864",
        "Largest client request, in bytes.",
    ),
    works(
        Group::Clients,
        "max-txn-ops",
        "128",
        "128",
        "Maximum number of operations in a transaction.",
    ),
    works(
        Group::Clients,
        "max-concurrent-streams",
        "4294967295",
        "1000",
        "Concurrent calls per client connection; further calls wait at the client.",
    ),
    time(
        Group::Clients,
        "grpc-keepalive-interval",
        "2h",
        "2h",
        "Idle time after which the server pings a client; 0 for never.",
    ),
    time(
        Group::Clients,
        "grpc-keepalive-timeout",
        "20s",
        "20s",
        "Time limit for the client's answer to such a ping; then its connection is closed.",
    ),
    time(
        Group::Clients,
        "watch-progress-notify-interval",
        "10m",
        "10m",
        "Interval of progress notifications for idle watches that request them.",
    ),
    works(
        Group::Users,
        "auth-token",
        "simple",
        "simple",
        "Token type: simple, or jwt with pub-key, priv-key, sign-method and ttl; see \
         docs/server/AUTH.md.",
    ),
    works(
        Group::Users,
        "auth-token-ttl",
        "300",
        "300",
        "Idle time after which a simple token expires, in seconds.",
    ),
    works(
        Group::Users,
        "bcrypt-cost",
        "10",
        "10",
        "Cost of password hashes: bcrypt uses 2 to this power rounds.",
    ),
    works(
        Group::Logging,
        "log-level",
        "info",
        "info",
        "Lowest level to log: debug, info, warn or error.",
    ),
    works(
        Group::Logging,
        "log-format",
        "json",
        "json",
        "Format of the log: json or text, one line per event.",
    ),
    works(
        Group::Logging,
        "log-outputs",
        "default",
        "/var/log/raftd.log",
        "Where the log goes: stderr, stdout, systemd/journal or files, comma-separated.",
    ),
    switch(
        Group::Logging,
        "enable-log-rotation",
        "Set the log file aside when it is full; needs one file in --log-outputs.",
    ),
    works(
        Group::Logging,
        "log-rotation-config-json",
        "",
        "{\"maxsize\": 100, \"maxbackups\": 5}",
        "When to: maxsize in MiB, maxage in days, maxbackups; localtime and compress are switches.",
    ),
    works(
        Group::Logging,
        "trace-one-in",
        "0",
        "10000",
        "Log the stages of each n-th write on all members; see docs/server/monitoring/README.md.",
    ),
    switch(Group::Information, "version", "Print the version and exit."),
    switch(Group::Information, "help", "Print this help and exit."),
];

const fn works(
    group: Group,
    name: &'static str,
    default: &'static str,
    example: &'static str,
    help: &'static str,
) -> Row {
    let flag = Flag { name, kind: Kind::Value, example };
    Row { flag, default, help, group, support: Support::Works }
}

const fn time(
    group: Group,
    name: &'static str,
    default: &'static str,
    example: &'static str,
    help: &'static str,
) -> Row {
    let flag = Flag { name, kind: Kind::Time, example };
    Row { flag, default, help, group, support: Support::Works }
}

const fn switch(group: Group, name: &'static str, help: &'static str) -> Row {
    let flag = Flag { name, kind: Kind::Switch, example: "true" };
    Row { flag, default: "false", help, group, support: Support::Works }
}

/// All flags: working, without effect, refused.
pub fn rows() -> Vec<Row> {
    let ineffective = INEFFECTIVE.iter().map(|(name, kind, off, why)| {
        let support = Support::Ineffective { off, why };
        (*name, *kind, support)
    });
    let refused = REFUSED.iter().map(|(name, kind, off, why)| {
        let support = Support::Refused { off, why };
        (*name, *kind, support)
    });
    let compatible = ineffective.chain(refused).map(|(name, kind, support)| Row {
        flag: Flag { name, kind, example: "" },
        default: "",
        help: "",
        group: Group::Compatibility,
        support,
    });
    WORKING.iter().copied().chain(compatible).collect()
}

/// A working flag by its name.
pub(super) fn flag(name: &str) -> &'static Flag {
    let row = WORKING.iter().find(|row| row.flag.name == name);
    &row.expect("the table lists every flag that is read").flag
}
