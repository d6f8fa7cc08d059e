//! The flags that configure TLS.

use super::{Group, Row, switch, works};

/// The flags in the order of the help.
pub(super) const ROWS: &[Row] = &[
    works(
        Group::Security,
        "cert-file",
        "",
        "/etc/raftd/server.crt",
        "TLS certificate for https client URLs, in PEM format.",
    ),
    works(
        Group::Security,
        "key-file",
        "",
        "/etc/raftd/server.key",
        "Private key for --cert-file, in PEM format.",
    ),
    works(
        Group::Security,
        "client-cert-file",
        "",
        "/etc/raftd/client.crt",
        "Certificate that this member presents when it connects to another member's client URL. \
         Defaults to --cert-file.",
    ),
    works(
        Group::Security,
        "client-key-file",
        "",
        "/etc/raftd/client.key",
        "Private key for --client-cert-file, in PEM format.",
    ),
    works(
        Group::Security,
        "trusted-ca-file",
        "",
        "/etc/raftd/ca.crt",
        "CA certificates for verifying clients, in PEM format. If set, every client must present a \
         certificate signed by one of these CAs.",
    ),
    switch(
        Group::Security,
        "client-cert-auth",
        "Require client certificates, and use a certificate's common name as the user name. \
         Requires --trusted-ca-file.",
    ),
    works(
        Group::Security,
        "client-cert-allowed-cn",
        "",
        "kube-apiserver",
        "Accept only client certificates with one of these comma-separated common names.",
    ),
    works(
        Group::Security,
        "client-cert-allowed-hostname",
        "",
        "raft.example.org",
        "Accept only client certificates with one of these comma-separated subject alternative \
         names.",
    ),
    works(
        Group::Security,
        "client-crl-file",
        "",
        "/etc/raftd/clients.crl",
        "Certificate revocation lists for client certificates, in PEM or DER format.",
    ),
    switch(
        Group::Security,
        "auto-tls",
        "Generate a self-signed certificate for client connections. Traffic is encrypted, but \
         clients can't verify the member's identity.",
    ),
    works(
        Group::Security,
        "peer-cert-file",
        "",
        "/etc/raftd/peer.crt",
        "TLS certificate for incoming and outgoing peer connections, in PEM format.",
    ),
    works(
        Group::Security,
        "peer-key-file",
        "",
        "/etc/raftd/peer.key",
        "Private key for --peer-cert-file, in PEM format.",
    ),
    works(
        Group::Security,
        "peer-client-cert-file",
        "",
        "/etc/raftd/peer-client.crt",
        "Separate certificate for outgoing peer connections. Defaults to --peer-cert-file.",
    ),
    works(
        Group::Security,
        "peer-client-key-file",
        "",
        "/etc/raftd/peer-client.key",
        "Private key for --peer-client-cert-file, in PEM format.",
    ),
    works(
        Group::Security,
        "peer-trusted-ca-file",
        "",
        "/etc/raftd/ca.crt",
        "CA certificates for verifying peers, in PEM format. Every peer must present a certificate \
         signed by one of these CAs.",
    ),
    switch(
        Group::Security,
        "peer-client-cert-auth",
        "Accepted only for compatibility with etcd. Peers always authenticate each other when \
         --peer-trusted-ca-file is set.",
    ),
    works(
        Group::Security,
        "peer-cert-allowed-cn",
        "",
        "raftd",
        "Accept only peer certificates with one of these comma-separated common names, whichever \
         hosts they list.",
    ),
    works(
        Group::Security,
        "peer-cert-allowed-hostname",
        "",
        "raft.example.org",
        "Accept only peer certificates with one of these comma-separated subject alternative \
         names, whichever other hosts they list.",
    ),
    switch(
        Group::Security,
        "peer-skip-client-san-verification",
        "Accept any certificate from the peer CA as any member's, even if it isn't valid for the \
         host in that member's peer URL.",
    ),
    works(
        Group::Security,
        "peer-crl-file",
        "",
        "/etc/raftd/peers.crl",
        "Certificate revocation lists for peer certificates, in PEM or DER format.",
    ),
    switch(
        Group::Security,
        "peer-tls-transition",
        "Accept both plaintext and TLS peer connections, so that you can switch a running cluster \
         to TLS. See docs/server/enable-tls.md.",
    ),
    switch(
        Group::Security,
        "peer-auto-tls",
        "Generate a self-signed certificate for peer connections. Traffic is encrypted, but \
         members can't verify each other's identity.",
    ),
    works(
        Group::Security,
        "self-signed-cert-validity",
        "1",
        "1",
        "How long generated self-signed certificates are valid, in years.",
    ),
    works(
        Group::Security,
        "tls-min-version",
        "TLS1.2",
        "TLS1.2",
        "Minimum TLS version: 'TLS1.2' or 'TLS1.3'.",
    ),
    works(
        Group::Security,
        "tls-max-version",
        "TLS1.3",
        "TLS1.3",
        "Maximum TLS version: 'TLS1.2' or 'TLS1.3'.",
    ),
    works(
        Group::Security,
        "cipher-suites",
        "",
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "Comma-separated cipher suites to allow for TLS 1.2, using the same names as etcd. The TLS \
         1.3 suites are always enabled.",
    ),
];
