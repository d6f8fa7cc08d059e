//! Callers with real certificates. Node `N` is recorded at 127.0.0.N, and only node 1 and its
//! witness run.

use raft_core::{ClusterId, Identity, Incarnation, Peer};
use rcgen::{DnType, ExtendedKeyUsagePurpose, SanType};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;

use super::*;
use crate::hello::Installation;
use crate::tcp::dial::{DialError, connect_by};
use crate::tcp::peer::PacketSize;
use crate::tcp::security::TransportSecurity;
use crate::tls::tests::authority::Authority;
use crate::{
    CertificateName, Class, InboundHandler, Inbox, InboxLimits, PeerAddress, PeerList, Protection,
    TcpConfig, Tls, Transport as _, TransportEvent, VersionRange, request_as_guest,
};

/// The time limit of all waits; only a failing test reaches it.
const LIMIT: Duration = Duration::from_secs(20);

const MESSAGES: Purpose = Purpose::Messages(Class::Control);
const PURPOSES: [Purpose; 4] =
    [MESSAGES, Purpose::Messages(Class::Bulk), Purpose::Chunks, Purpose::Requests];

struct IgnoreEvents;

impl InboundHandler for IgnoreEvents {
    fn deliver(&self, _: Vec<TransportEvent>) {}
}

fn identity(node: u64) -> Identity {
    let peer = Peer { node: NodeId::new(node).unwrap(), incarnation: Incarnation::new(1) };
    Identity { cluster: ClusterId::new(1), peer }
}

/// Nothing can listen at port 0.
fn address(host: u64) -> String {
    format!("127.0.0.{host}:0")
}

fn list(nodes: &[u64]) -> PeerList {
    let entry =
        |node| PeerAddress { address: address(node), incarnation: Some(Incarnation::new(1)) };
    nodes.iter().map(|node| (identity(*node).peer.node, entry(*node))).collect()
}

/// One CA that signs everything.
struct Site {
    authority: Authority,
    _dir: TempDir,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { authority: Authority::new(dir.path(), "ca"), _dir: dir }
    }

    /// A certificate with this common name for the hosts 127.0.0.N.
    fn tls(&self, name: &str, hosts: &[u8]) -> Tls {
        self.authority.tls(&format!("{name}{hosts:?}"), |params| {
            params.distinguished_name.push(DnType::CommonName, name);
            let hosts = hosts.iter().map(|host| SanType::IpAddress([127, 0, 0, *host].into()));
            params.subject_alt_names = hosts.collect();
        })
    }

    /// Starts node 1 with a certificate that is named `m1`.
    fn start(&self, nodes: &[u64]) -> TcpTransport {
        run(transport(self.tls("m1", &[1])), 1, list(nodes))
    }
}

fn transport(tls: Tls) -> TcpTransport {
    let protection = Protection::Tls(tls);
    TcpTransport::new(TcpConfig { protection, handshake_time_max: LIMIT, ..TcpConfig::default() })
}

fn run(transport: TcpTransport, node: u64, peers: PeerList) -> TcpTransport {
    transport.set_roster(peers);
    let inbox = Inbox::new(InboxLimits::default(), Arc::new(IgnoreEvents));
    transport.start(identity(node), inbox).unwrap();
    transport
}

/// Calls node 1 as `node`, and announces the address of `host`. The error is the refusal.
async fn call(
    to: &TcpTransport,
    tls: &Tls,
    (node, host): (u64, u64),
    purpose: Purpose,
) -> Result<(), String> {
    let hello = Hello {
        versions: VersionRange::SPOKEN,
        identity: identity(node),
        to: identity(1).peer.node,
        purpose,
        address: address(host),
        application_version: 0,
        installation: Installation::UNKNOWN,
        listening: Vec::new(),
        evidence: Bytes::new(),
    };
    let security = TransportSecurity::open(&Protection::Tls(tls.clone())).unwrap();
    let at = to.local_addr().unwrap().to_string();
    match connect_by(&security, &at, PacketSize::Large, &hello, LIMIT).await {
        Ok(_) => Ok(()),
        Err(DialError::Refused(Refusal { code: RefusalCode::Certificate, sentence })) => {
            Err(sentence)
        }
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_member_needs_a_certificate_for_its_recorded_host_whatever_it_announces() {
    let site = Site::new();
    let node = site.start(&[1, 2, 3]);
    let others = [("app", &[9][..]), ("app", &[]), ("m1", &[9]), ("m3", &[3])];
    for purpose in PURPOSES {
        call(&node, &site.tls("m2", &[2]), (2, 9), purpose).await.unwrap();
        for (name, hosts) in others {
            call(&node, &site.tls(name, hosts), (2, 9), purpose).await.unwrap_err();
        }
    }
    assert_eq!(
        call(&node, &site.tls("app", &[9]), (2, 2), MESSAGES).await.unwrap_err(),
        "certificate \"app\" is not valid for 127.0.0.2:0, where n1 has n2: add that host to the \
         certificate, update the member's address, or list the peers' names in `allowed_names`"
    );

    let mut moved = list(&[1, 2]);
    moved.insert(identity(2).peer.node, PeerAddress::new(address(9)));
    node.set_roster(moved);
    call(&node, &site.tls("m2", &[9]), (2, 9), MESSAGES).await.unwrap();
    call(&node, &site.tls("m2", &[2]), (2, 2), MESSAGES).await.unwrap_err();
}

#[tokio::test]
async fn every_address_at_which_a_member_would_be_dialed_counts() {
    let site = Site::new();
    let node = transport(site.tls("m1", &[1]))
        .with_node_addresses(|node| vec![address(node.get() + 10)])
        .with_fallback_addresses(vec![address(3), address(7)]);
    let node = run(node, 1, list(&[1, 2, 3]));
    for (host, is_accepted) in [(12, true), (7, true), (3, false), (13, false)] {
        let called = call(&node, &site.tls("m2", &[host]), (2, 2), MESSAGES).await;
        assert_eq!(called.is_ok(), is_accepted, "{host}");
    }
}

#[tokio::test]
async fn allowed_names_and_the_switch_replace_the_check() {
    let site = Site::new();
    let allowed_names = vec![CertificateName::Common("app".to_owned())];
    for tls in [
        Tls { allowed_names, ..site.tls("m1", &[1]) },
        Tls { skips_peer_host_check: true, ..site.tls("m1", &[1]) },
    ] {
        let node = run(transport(tls), 1, list(&[1, 2]));
        for claimed in [2, 4] {
            call(&node, &site.tls("app", &[]), (claimed, 9), MESSAGES).await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_unknown_node_needs_a_known_host_or_our_own_name() {
    let site = Site::new();
    let node = site.start(&[1, 2, 3]);
    for purpose in PURPOSES {
        call(&node, &site.tls("app", &[9]), (9, 9), purpose).await.unwrap_err();
    }
    call(&node, &site.tls("m1", &[]), (9, 9), MESSAGES).await.unwrap_err();
    call(&node, &site.tls("m1", &[8]), (9, 9), MESSAGES).await.unwrap_err();
    assert!(!node.stats().peers.contains_key(&identity(9).peer.node), "nobody dials it");

    call(&node, &site.tls("m4", &[2]), (4, 2), MESSAGES).await.unwrap();
    call(&node, &site.tls("m1", &[5]), (5, 5), MESSAGES).await.unwrap();
    node.set_roster(list(&[1, 2]));
    call(&node, &site.tls("m3", &[3]), (3, 3), MESSAGES).await.expect("it learns of its removal");
}

#[tokio::test]
async fn a_node_that_is_behind_asks_the_members_that_it_knows() {
    let site = Site::new();
    let mut current = list(&[1, 4]);
    current.insert(identity(3).peer.node, PeerAddress::new(address(7)));
    let witness = run(transport(site.tls("m2", &[1])), 2, current);
    let mut stale = list(&[1, 3]);
    let at = witness.local_addr().unwrap().to_string();
    stale.insert(identity(2).peer.node, PeerAddress::new(at));
    let node = run(transport(site.tls("m1", &[1])), 1, stale);

    call(&node, &site.tls("m4", &[4]), (4, 4), MESSAGES).await.expect("it was added");
    call(&node, &site.tls("m3", &[7]), (3, 7), MESSAGES).await.expect("it has moved");
    for claimed in [3, 4, 9] {
        call(&node, &site.tls("app", &[9]), (claimed, 9), MESSAGES).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_newcomer_accepts_what_could_be_a_node_but_serves_it_no_snapshot() {
    let site = Site::new();
    let node = site.start(&[]);
    call(&node, &site.tls("m2", &[2]), (2, 2), MESSAGES).await.unwrap();
    call(&node, &site.tls("m2", &[2]), (2, 2), Purpose::Chunks).await.unwrap_err();
    call(&node, &site.tls("app", &[9]), (2, 2), MESSAGES).await.unwrap_err();
    let client_only = site.authority.tls("client", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    call(&node, &client_only, (2, 1), MESSAGES).await.unwrap_err();
}

#[tokio::test]
async fn a_guest_from_an_unknown_host_never_reaches_the_guest_handler() {
    let site = Site::new();
    let start = |has_stranger_handler: bool| {
        let mut node = transport(site.tls("m1", &[1]))
            .with_guest_handler(Arc::new(|_| Box::pin(async { Bytes::from("guest") })));
        if has_stranger_handler {
            node = node.with_stranger_handler(|_, certificate| {
                let is_namesake = certificate.is_named_like(identity(2).peer.node);
                Box::pin(async move { if is_namesake { "namesake" } else { "stranger" }.into() })
            });
        }
        run(node, 1, list(&[1, 2]))
    };
    let ask = async |node: &TcpTransport, tls| {
        let at = node.local_addr().unwrap().to_string();
        request_as_guest(&at, &Protection::Tls(tls), identity(1), b"", LIMIT).await.ok()
    };
    let (plain, careful) = (start(false), start(true));
    assert_eq!(ask(&plain, site.tls("m2", &[2])).await.unwrap(), "guest");
    assert_eq!(ask(&plain, site.tls("app", &[9])).await, None);
    assert_eq!(ask(&careful, site.tls("m2", &[2])).await.unwrap(), "guest");
    assert_eq!(ask(&careful, site.tls("m2", &[9])).await.unwrap(), "stranger");
    call(&careful, &site.tls("m2", &[2]), (2, 2), MESSAGES).await.unwrap();
    assert_eq!(ask(&careful, site.tls("m2", &[9])).await.unwrap(), "namesake");
    assert_eq!(ask(&careful, site.tls("app", &[9])).await.unwrap(), "stranger");
}

#[test]
fn hosts_are_matched_as_they_are_when_we_dial() {
    let site = Site::new();
    let files = site.authority.sign("wide", |params| {
        let wildcard = SanType::DnsName("*.example.org".try_into().unwrap());
        params.subject_alt_names = vec![wildcard, SanType::IpAddress("fd00::1".parse().unwrap())];
    });
    let der = CertificateDer::from_pem_file(files.certificate).unwrap();
    let certificate = CallerCertificate::new(&der, &der);
    for (address, fits) in [
        ("N1.example.org:1", true),
        ("n1.example.org.:1", true),
        ("[fd00:0::1]:1", true),
        ("a.n1.example.org:1", false),
        ("node:1", false),
        ("", false),
    ] {
        assert_eq!(certificate.fits_node_at(address), fits, "{address}");
    }
}
