//! The flags that work, apart from the TLS flags in `tls.rs`.

use super::{Group, Row, Support, switch, time, works};
use crate::config::go_flags::{Flag, Kind};

/// The flags in the order of the help.
pub(super) const ROWS: &[Row] = &[
    works(
        Group::Member,
        "name",
        "default",
        "n1",
        "Name of this member. It must match the name used in --initial-cluster.",
    ),
    works(
        Group::Member,
        "data-dir",
        "${name}.etcd",
        "/var/lib/raftd",
        "Directory that holds this member's write-ahead log and snapshots.",
    ),
    works(
        Group::Member,
        "wal-dir",
        "",
        "/fast/raftd",
        "Separate directory for the write-ahead log. By default, the log is in --data-dir.",
    ),
    works(
        Group::Member,
        "config-file",
        "",
        "/etc/raftd.yml",
        "Path to a configuration file in etcd's YAML format. Its settings override flags and \
         environment variables.",
    ),
    works(
        Group::Member,
        "listen-client-urls",
        "http://localhost:2379",
        "http://127.0.0.1:2379",
        "Comma-separated URLs to listen on for client requests. For a Unix socket, use unix://PATH \
         or unixs://PATH.",
    ),
    works(
        Group::Member,
        "advertise-client-urls",
        "http://localhost:2379",
        "http://10.0.0.1:2379",
        "Comma-separated URLs that clients should use to reach this member, including any unix:// \
         or unixs:// sockets.",
    ),
    works(
        Group::Member,
        "listen-client-http-urls",
        "",
        "http://10.0.0.1:2378",
        "Additional URLs to listen on for client requests. Unlike in etcd, every client URL serves \
         both gRPC and JSON.",
    ),
    works(
        Group::Member,
        "listen-metrics-urls",
        "",
        "http://127.0.0.1:2381",
        "Comma-separated additional URLs that serve only /metrics, /health, /livez, and /readyz.",
    ),
    Row {
        flag: Flag { name: "enable-grpc-gateway", kind: Kind::Switch, example: "false" },
        default: "true",
        help: "Also serve the API as JSON over HTTP, under /v3/ on the client URLs.",
        group: Group::Member,
        support: Support::Works,
    },
    works(
        Group::Member,
        "cors",
        "",
        "https://console.example.org",
        "Comma-separated origins whose web pages may call the JSON API, or '*' to allow any \
         origin.",
    ),
    works(
        Group::Member,
        "host-whitelist",
        "",
        "etcd.example.org,127.0.0.1",
        "Comma-separated host names to accept in plaintext HTTP/1.1 requests, besides IP \
         addresses, localhost, and the advertised hosts, or '*' to accept any host.",
    ),
    works(
        Group::Member,
        "metrics",
        "basic",
        "extensive",
        "Level of detail for metrics: 'basic', or 'extensive' to add gRPC latency histograms.",
    ),
    Row {
        flag: Flag { name: "console", kind: Kind::Switch, example: "false" },
        default: "true",
        help: "Serve the web console, which shows the cluster's status, at /console on the client \
               URLs.",
        group: Group::Member,
        support: Support::Works,
    },
    works(
        Group::Member,
        "listen-peer-urls",
        "http://localhost:2380",
        "http://10.0.0.1:2380",
        "Comma-separated URLs to listen on for connections from other members.",
    ),
    time(
        Group::Member,
        "shutdown-wait",
        "0s",
        "2m",
        "How long a voter keeps serving after SIGTERM while the other voters have no quorum \
         without it. See docs/server/deployment-tools.md#keep-the-quorum-when-members-stop.",
    ),
    works(
        Group::Clustering,
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "http://10.0.0.1:2380",
        "Comma-separated URLs that other members should use to reach this member. Each URL is \
         tried until one works.",
    ),
    works(
        Group::Clustering,
        "initial-cluster",
        "default=http://localhost:2380",
        "n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380",
        "Initial members of the cluster, as comma-separated 'name=peer-url' pairs.",
    ),
    works(
        Group::Clustering,
        "initial-cluster-token",
        "etcd-cluster",
        "my-cluster",
        "Token used to derive the cluster ID. Clusters that use the same peer URLs need different \
         tokens.",
    ),
    works(
        Group::Clustering,
        "initial-cluster-state",
        "new",
        "new",
        "How a member starts when it has no data. 'new' bootstraps a cluster once all initial \
         members are up. 'auto' also joins an existing cluster by itself, and turns on automatic \
         healing. 'existing' joins a running cluster after 'raftctl member add'. See \
         docs/concepts/member-identity.md#bootstrap.",
    ),
    works(
        Group::Clustering,
        "discovery-srv",
        "",
        "example.org",
        "Find the initial members through this domain's DNS SRV records, _etcd-server._tcp or \
         _etcd-server-ssl._tcp.",
    ),
    works(
        Group::Clustering,
        "discovery-srv-name",
        "",
        "blue",
        "Suffix for the SRV record names. For example, 'blue' looks up _etcd-server-blue._tcp.",
    ),
    switch(
        Group::Clustering,
        "force-new-cluster",
        "Remove all other members from the cluster and keep this member's data. Use this only if \
         quorum is permanently lost. See docs/server/force-new-cluster.md.",
    ),
    works(
        Group::Clustering,
        "preferred-leaders",
        "",
        "n1,n2",
        "Members to prefer as the leader, in order of preference, as comma-separated names, IDs, \
         or peer URLs. Use the same list on all members.",
    ),
    switch(
        Group::Clustering,
        "no-leader-placement",
        "Don't compare the members' round trips, and don't move leadership away from a slow \
         member. Use the same setting on all members.",
    ),
    switch(
        Group::Healing,
        "self-operation",
        "Let the cluster maintain itself: --initial-cluster-state defaults to 'auto', and old \
         revisions are compacted when the database nears its quota.",
    ),
    works(
        Group::Healing,
        "join-secret",
        "",
        "4f1c9a7be2d05836a1b4",
        "Shared secret that lets a new member add itself to the cluster. If no secret is set, the \
         new member needs a certificate from a CA that signs only peer certificates.",
    ),
    works(
        Group::Healing,
        "max-voters",
        "0",
        "5",
        "Maximum number of voting members, or 0 for no limit. Additional members wait as spares, \
         which are learners that can replace a failed voter.",
    ),
    time(
        Group::Healing,
        "replace-voter-after",
        "15s",
        "5m",
        "How long a voter can be unreachable before a spare member replaces it, or a surplus \
         member before it's retired.",
    ),
    works(
        Group::Healing,
        "cluster-size-file",
        "",
        "/etc/raftd/size",
        "File that contains the desired number of members, and can change while the member runs. \
         See docs/server/deployment-tools.md#shrink-to-a-desired-size.",
    ),
    works(
        Group::Backups,
        "backup-url",
        "",
        "/srv/backups",
        "Directory or s3://BUCKET/PREFIX to write continuous backups to. See \
         docs/server/backup.md#set-up-continuous-backups.",
    ),
    time(
        Group::Backups,
        "backup-interval",
        "1h",
        "1h",
        "Time between full backups. With --incremental-snapshots=true, the default is 1 hour for \
         every 2 GiB of data, with a minimum of 1 hour and a maximum of 24.",
    ),
    time(
        Group::Backups,
        "backup-log-interval",
        "3s",
        "3s",
        "How often newly committed writes are backed up between full backups.",
    ),
    time(
        Group::Backups,
        "backup-retention-age",
        "72h",
        "72h",
        "How long to keep new backups, or 0 for no limit. This determines how far back you can \
         restore.",
    ),
    works(
        Group::Backups,
        "backup-retention-count",
        "0",
        "100",
        "Maximum number of new full backups to keep, or 0 for no limit.",
    ),
    works(
        Group::Backups,
        "backup-recipients",
        "",
        "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p",
        "Comma-separated public keys to encrypt backups with. Create the keys with 'age-keygen'.",
    ),
    switch(
        Group::Backups,
        "restore-if-empty",
        "If every initial member has lost its data, restore the newest state at --backup-url. See \
         docs/server/automatic-restore.md.",
    ),
    works(
        Group::Raft,
        "heartbeat-interval",
        "100",
        "100",
        "Time between the leader's heartbeats, in milliseconds.",
    ),
    works(
        Group::Raft,
        "election-timeout",
        "1000",
        "1000",
        "How long a member waits to hear from a leader before it starts an election, in \
         milliseconds. It must be at least five times --heartbeat-interval and at most 50 \
         seconds. Use the same values for both flags on all members.",
    ),
    works(
        Group::Raft,
        "snapshot-count",
        "10000",
        "10000",
        "Number of log entries between snapshots. If the database is large, snapshots are taken \
         less often. See docs/server/disks.md.",
    ),
    works(
        Group::Raft,
        "snapshot-catchup-entries",
        "5000",
        "5000",
        "Number of log entries to keep after taking a snapshot, so that a slightly lagging \
         follower can catch up from the log.",
    ),
    works(
        Group::Raft,
        "snapshot-compression",
        "none",
        "zstd",
        "How to compress snapshots, both on disk and between members: 'none' or 'zstd'. Values \
         that are kept in files aren't compressed; see --incremental-snapshots.",
    ),
    Row {
        default: "auto",
        ..switch(
            Group::Raft,
            "incremental-snapshots",
            "Whether to keep values larger than 1 KiB in files instead of in memory: 'true', \
             'false', or 'auto', which switches to files once those values outgrow \
             --value-cache-bytes. See docs/server/value-files.md.",
        )
    },
    works(
        Group::Raft,
        "value-cache-bytes",
        "auto",
        "536870912",
        "Memory for values larger than 1 KiB. Once they outgrow it, the member keeps them in \
         files and uses this memory as a cache. 'auto' uses 128 MiB, or one eighth of the \
         memory limit if that is less.",
    ),
    works(
        Group::Raft,
        "snapshot-send-rate",
        "auto",
        "104857600",
        "Maximum rate for sending snapshots, in bytes per second, or 0 for no limit. 'auto' uses \
         64 MiB per second plus twice the write rate, and no limit while the member is idle.",
    ),
    works(
        Group::Raft,
        "sync-mode",
        "full",
        "full",
        "How writes are flushed to disk: 'full', 'normal', or 'none'. Only 'full' protects \
         acknowledged writes from a power failure. See docs/server/disks.md#sync-modes.",
    ),
    switch(Group::Raft, "unsafe-no-fsync", "Same as --sync-mode=none."),
    switch(
        Group::Raft,
        "accept-data-loss",
        "Let a single-member cluster start from a corrupted disk by discarding everything after \
         the point of corruption.",
    ),
    works(
        Group::Store,
        "auto-compaction-mode",
        "periodic",
        "revision",
        "How to limit key history. 'periodic' limits it by age and 'revision' by count, using the \
         value of --auto-compaction-retention. 'quota' keeps as much history as fits in the \
         storage quota.",
    ),
    works(
        Group::Store,
        "auto-compaction-retention",
        "0",
        "1h",
        "How much key history to keep, as a duration such as '1h' or a number of revisions. Use 0 \
         to keep everything.",
    ),
    works(
        Group::Store,
        "quota-backend-bytes",
        "2147483648",
        "8589934592",
        "Storage quota for keys, values, and their history, in bytes, or -1 for no limit.",
    ),
    time(
        Group::Store,
        "corrupt-check-time",
        "30s",
        "10s",
        "How often members compare their data. Longer times and 0 mean the default. A large store \
         is compared less often, so that hashing takes at most 1% of a CPU core.",
    ),
    Row {
        flag: Flag { name: "feature-gates", kind: Kind::List, example: "InitialCorruptCheck=true" },
        default: "",
        help: "Comma-separated etcd feature gates. They change nothing, and a gate that asks for \
               other behavior causes a warning.",
        group: Group::Store,
        support: Support::Works,
    },
    works(
        Group::Clients,
        "max-request-bytes",
        "1572864",
        "1572864",
        "Maximum size of a client request, in bytes.",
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
        "Maximum number of concurrent calls on one client connection. The client queues any \
         additional calls.",
    ),
    time(
        Group::Clients,
        "grpc-keepalive-interval",
        "2h",
        "2h",
        "How long a client connection can be idle before the server pings it, or 0 to turn pings \
         off.",
    ),
    time(
        Group::Clients,
        "grpc-keepalive-timeout",
        "20s",
        "20s",
        "How long to wait for a response to a keepalive ping before closing the connection.",
    ),
    time(
        Group::Clients,
        "watch-progress-notify-interval",
        "10m",
        "10m",
        "How often to send progress notifications to idle watches that request them.",
    ),
    works(
        Group::Users,
        "auth-token",
        "simple",
        "simple",
        "Type of authentication token: 'simple', or 'jwt' with the options 'pub-key', 'priv-key', \
         'sign-method', and 'ttl'. See docs/server/users.md.",
    ),
    works(
        Group::Users,
        "auth-token-ttl",
        "300",
        "300",
        "How long a simple token stays valid after its last use, in seconds.",
    ),
    works(
        Group::Users,
        "bcrypt-cost",
        "10",
        "10",
        "Cost factor for hashing passwords with bcrypt. Each increase of 1 doubles the work.",
    ),
    works(
        Group::Users,
        "root-password-file",
        "",
        "/etc/raftd/root-password",
        "File with a password for 'root'. If authentication has never been on, create that user \
         and turn it on before serving clients.",
    ),
    works(
        Group::Users,
        "root-password",
        "",
        "9d2e71c04b8a5f36e0c7",
        "The password itself, instead of --root-password-file. Set it as a variable, because other \
         users can see a command line.",
    ),
    works(
        Group::Logging,
        "log-level",
        "info",
        "info",
        "Minimum level of messages to log: 'debug', 'info', 'warn', or 'error'.",
    ),
    works(
        Group::Logging,
        "log-format",
        "json",
        "json",
        "Log format: 'json' or 'text'. Both write one line per event.",
    ),
    works(
        Group::Logging,
        "log-outputs",
        "default",
        "/var/log/raftd.log",
        "Comma-separated log destinations: 'stderr', 'stdout', 'systemd/journal', or file paths.",
    ),
    switch(
        Group::Logging,
        "enable-log-rotation",
        "Rotate the log file when it reaches its size limit. Requires exactly one file in \
         --log-outputs.",
    ),
    works(
        Group::Logging,
        "log-rotation-config-json",
        "",
        "{\"maxsize\": 100, \"maxbackups\": 5}",
        "Log rotation settings, as a JSON object with the keys 'maxsize' (MiB), 'maxage' (days), \
         'maxbackups' (files), and 'compress' (true or false). The key 'localtime' has no effect.",
    ),
    works(
        Group::Logging,
        "audit-prefixes",
        "",
        "/secrets/,/config/",
        "Comma-separated key prefixes to audit, or '*' for all keys. Each write to a matching key \
         is logged with its user, client address, and revision.",
    ),
    works(
        Group::Logging,
        "trace-one-in",
        "0",
        "10000",
        "Sampling rate for tracing writes, or 0 to turn tracing off. For example, 1000 logs the \
         timing of each stage for one write in every 1,000. Set this flag on all members. See \
         docs/server/slow-writes.md#trace-individual-writes.",
    ),
    time(
        Group::Logging,
        "warning-unary-request-duration",
        "300ms",
        "300ms",
        "Log a warning for requests that take longer than this.",
    ),
    time(
        Group::Logging,
        "warning-apply-duration",
        "",
        "100ms",
        "Log a warning for requests that take longer than this. If \
         --warning-unary-request-duration is lower, that threshold is used instead.",
    ),
    switch(Group::Information, "version", "Print the version and exit."),
    switch(Group::Information, "help", "Print this help and exit."),
];
