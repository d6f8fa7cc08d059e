//! The certificate of a library's client opens the port of clients, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raft_runtime::port::RefusalCode;
use raft_runtime::remote::{Action, Caller, Client, Listener, Queries};
use raft_runtime::{
    Consistency, Context, FileStorage, GroupHost, GroupId, MemoryStorage, NodeId, Protection, Raft,
    RaftConfig, Replicated, State, TcpConfig, TcpTransport, Tls, Trouble, probe,
};
use raft_tests::{Ports, eventually};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};

use crate::automatic_restore::copy_tree;

#[derive(Clone, Default, Hash, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl State for Counter {
    type Command = u64;
    /// The caller's name.
    type Answer = Option<String>;
    fn apply_with(&mut self, number: u64, context: &Context) -> Option<String> {
        self.0 += number;
        context.caller().map(str::to_owned)
    }
}

impl Queries for Counter {
    type Query = ();
    type Found = u64;
    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// A CA, and the file of its certificate.
pub(crate) struct Authority(Issuer<'static, KeyPair>, PathBuf);

impl Authority {
    pub(crate) fn new(dir: &Path, name: &str, parent: Option<&Self>) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let signed =
            parent.map_or_else(|| params.self_signed(&key), |it| params.signed_by(&key, &it.0));
        fs::write(dir.join(name), signed.unwrap().pem()).unwrap();
        Self(Issuer::new(params, key), dir.join(name))
    }

    /// The settings of a holder with this name, which trusts a CA.
    pub(crate) fn tls(&self, name: &str, trusted: &Self) -> Tls {
        let mut params = CertificateParams::new(["127.0.0.1".into(), name.into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        self.sign(name, &params, trusted)
    }

    /// Signs any certificate, and stores it in files of this name.
    pub(crate) fn sign(&self, name: &str, params: &CertificateParams, trusted: &Self) -> Tls {
        let [certificate, key] =
            ["crt", "key"].map(|it| self.1.with_extension(format!("{name}.{it}")));
        let pair = KeyPair::generate().unwrap();
        fs::write(&certificate, params.signed_by(&pair, &self.0).unwrap().pem()).unwrap();
        fs::write(&key, pair.serialize_pem()).unwrap();
        Tls::mutual(certificate, key, &trusted.1)
    }
}

fn start(address: &str, peers: Tls) -> Replicated<Counter> {
    let tcp = TcpConfig { protection: Protection::Tls(peers), ..TcpConfig::listening(address) };
    let node = Raft::builder(RaftConfig::new(1, vec![])).storage(MemoryStorage::new());
    node.transport(TcpTransport::new(tcp)).replicate(Counter::default()).unwrap()
}

fn listener(tls: Tls) -> Listener {
    Listener::new("127.0.0.1:0").with_protection(Protection::Tls(tls))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_has_the_rights_of_its_name_and_is_refused_at_the_peer_port() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::lease());
    let [peers, clients] = ["peers", "clients"].map(|it| Authority::new(dir.path(), it, None));
    let peer_port = format!("127.0.0.1:{}", ports.peer(0));
    let node = start(&peer_port, peers.tls("node", &peers));
    let allows =
        |caller: &Caller, _, action| action == Action::Query || caller.name == Some("ada".into());
    let port = node.serve_clients(listener(peers.tls("front", &clients)), allows).unwrap();
    let connect = async |tls| Client::connect_with([port], Protection::Tls(tls)).await;
    let group = async |name| {
        connect(clients.tls(name, &peers)).await.unwrap().group::<Counter>(GroupId::ZERO)
    };

    assert_eq!(group("ada").await.propose(2).await, Ok(Some("ada".to_owned())));
    assert_eq!(node.propose(0).await, Ok(None));
    let bob = group("bob").await;
    assert_eq!(
        bob.propose(1).await.unwrap_err().to_string(),
        "not applied: bob does not have the Propose permission in group 0"
    );
    assert_eq!(bob.query(Consistency::Linearizable, ()).await, Ok(2));
    let error = connect(peers.tls("stranger", &peers)).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");

    let as_peer = async |tls| probe(&peer_port, &Protection::Tls(tls), raft_tests::TIMEOUT).await;
    as_peer(peers.tls("other", &peers)).await.unwrap();
    let error = as_peer(clients.tls("ada", &peers)).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    node.raft().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_without_a_name_does_not_pass_for_a_plaintext_caller() {
    let dir = tempfile::tempdir().unwrap();
    let [peers, clients] = ["peers", "clients"].map(|it| Authority::new(dir.path(), it, None));
    let node = start("127.0.0.1:0", peers.tls("node", &peers));
    let allows = |caller: &Caller, _, action| {
        action == Action::Query || caller.name.as_deref().is_none_or(|name| name == "checkout")
    };
    let port = node.serve_clients(listener(peers.tls("front", &clients)), allows).unwrap();
    for (field, text) in [(DnType::OrganizationName, "reports"), (DnType::CommonName, "")] {
        let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(field, text);
        let tls = Protection::Tls(clients.sign("nameless", &params, &peers));
        let client = Client::connect_with([port], tls).await.unwrap();
        let group = client.group::<Counter>(GroupId::ZERO);
        assert_eq!(
            group.propose(1).await.unwrap_err().to_string(),
            "not applied: (unnamed) does not have the Propose permission in group 0"
        );
        assert_eq!(group.query(Consistency::Linearizable, ()).await, Ok(0));
    }
    node.raft().shutdown().await;
}

/// Node 2 has a certificate of its own, for `localhost`, and node 1 hasn't heard of it.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_node_is_accepted_only_by_a_node_that_is_no_member_yet() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::lease());
    let root = Authority::new(dir.path(), "root", None);
    let mut params = CertificateParams::new(["localhost".into()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "second");
    let run = |config, tls, listen: &str, advertise: &str| {
        let (protection, advertise) = (Protection::Tls(tls), Some(advertise.to_owned()));
        let tcp = TcpConfig { protection, advertise, ..TcpConfig::listening(listen) };
        let node = Raft::builder(config).storage(MemoryStorage::new());
        node.transport(TcpTransport::new(tcp)).replicate(Counter::default()).unwrap()
    };
    let [first, second, third] = [0, 1, 2].map(|it| format!("127.0.0.1:{}", ports.peer(it)));
    let elsewhere = second.replace("127.0.0.1", "localhost");
    let member = start(&first, root.tls("first", &root));
    member.propose(1).await.unwrap();
    let empty =
        run(RaftConfig::join_at(3, third.clone()), root.tls("third", &root), &third, &third);
    let config = RaftConfig::new(2, vec![1, 3]).with_addresses([
        (1, first),
        (2, elsewhere.clone()),
        (3, third),
    ]);
    let caller = run(config, root.sign("second", &params, &root), &second, &elsewhere);
    eventually("node 1 refuses the caller and node 3 accepts it", async || {
        let peers: Vec<_> = caller.raft().metrics().network().peers.into_values().collect();
        let refusal = peers[0].refused_by.as_ref().map(|refusal| refusal.last.code);
        (refusal == Some(RefusalCode::Certificate) && peers[1].is_connected)
            .then_some(())
            .ok_or_else(|| format!("{peers:?}"))
    })
    .await;
    for node in [caller, empty, member] {
        node.raft().shutdown().await;
    }
}

/// A certificate that is valid only for this host.
fn for_host(root: &Authority, name: &str, host: &str) -> Tls {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    root.sign(name, &params, root)
}

fn transport(listen: &str, tls: Tls) -> TcpTransport {
    TcpTransport::new(TcpConfig {
        protection: Protection::Tls(tls),
        ..TcpConfig::listening(listen)
    })
}

/// Node 1 can't tell whether node 2 is an application, or was added after its disk was copied.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_caller_holds_up_a_sole_voter_only_before_its_election() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::lease());
    let root = Authority::new(dir.path(), "root", None);
    let [first, second] = [0, 1].map(|it| format!("127.0.0.1:{}", ports.peer(it)));
    let start_first = |config: RaftConfig| {
        let node = Raft::builder(config).storage(FileStorage::open(dir.path().join("1")).unwrap());
        let transport = transport(&first, for_host(&root, "first", "127.0.0.1"));
        node.transport(transport).replicate(Counter::default()).unwrap()
    };
    let alone = RaftConfig::new(1, vec![]).with_addresses([(1, first.clone())]);
    let member = start_first(alone.clone());
    member.propose(1).await.unwrap();

    let addresses = [(1, first.clone()), (2, second.replace("127.0.0.1", "localhost"))];
    let caller = Raft::builder(RaftConfig::new(2, vec![1]).with_addresses(addresses))
        .storage(MemoryStorage::new())
        .transport(transport(&second, for_host(&root, "second", "localhost")))
        .replicate(Counter::default())
        .unwrap();
    eventually("node 1 refuses the caller", async || {
        let peers = caller.raft().metrics().network().peers;
        peers.into_values().find_map(|peer| peer.refused_by).ok_or("it has not")
    })
    .await;
    member.propose(1).await.unwrap();
    member.raft().shutdown().await;
    drop(member);

    let member = start_first(alone.with_bootstrap_delay(Duration::from_secs(4)));
    let trouble = eventually("node 1 waits", async || member.raft().troubles().pop().ok_or("no"));
    let reason = trouble.await.to_string();
    assert!(reason.contains("this disk may be an old copy"), "{reason}");
    caller.raft().shutdown().await;
    eventually("node 1 leads", async || member.raft().leader().ok_or("it waits")).await;
    member.propose(1).await.unwrap();
    member.raft().shutdown().await;
}

/// The copy of node 1's disk has never heard of node 2, and nothing in the certificate of node 2
/// identifies it.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_member_stops_a_sole_voter_that_leads_from_an_old_copy_without_being_let_in() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::lease());
    let root = Authority::new(dir.path(), "root", None);
    let [first, second] = [0, 1].map(|index| format!("127.0.0.1:{}", ports.peer(index)));
    let (later, address) = (NodeId::new(2).unwrap(), second.replace("127.0.0.1", "localhost"));
    let run = |config: RaftConfig, disk: &str, transport: TcpTransport| {
        let node = Raft::builder(config).storage(FileStorage::open(dir.path().join(disk)).unwrap());
        node.transport(transport).replicate(Counter::default()).unwrap()
    };
    let start_first = |disk: &str| {
        let config = RaftConfig::new(1, vec![]).with_addresses([(1, first.clone())]);
        run(config, disk, transport(&first, for_host(&root, "first", "127.0.0.1")))
    };
    let start_second = || {
        let config = RaftConfig::join_at(2, address.clone());
        run(config, "second", transport(&second, for_host(&root, "second", "localhost")))
    };

    let alone = start_first("first");
    alone.propose(1).await.unwrap();
    alone.raft().shutdown().await;
    drop(alone);
    copy_tree(&dir.path().join("first"), &dir.path().join("copy"));

    let grown = [start_first("first"), start_second()];
    grown[0].propose(1).await.unwrap();
    grown[0].raft().add_member(later, address.clone()).await.unwrap();
    eventually("node 2 votes", async || {
        let membership = grown[1].raft().membership().await;
        (membership.is_voter(later) && !membership.is_joint()).then_some(()).ok_or("it doesn't")
    })
    .await;
    // With the second write, node 2 records on its disk that the change is committed.
    for _ in 0..2 {
        eventually("the grown group commits", async || grown[1].propose(1).await).await;
    }
    for node in grown {
        node.raft().shutdown().await;
    }

    let old = start_first("copy");
    old.propose(1).await.unwrap();
    let caller = start_second();
    eventually("node 1 stops serving", async || {
        let troubles = old.raft().troubles();
        let has_noticed = troubles.contains(&Trouble::MissingWrites { holder: later });
        has_noticed.then_some(()).ok_or_else(|| format!("{troubles:?}"))
    })
    .await;
    old.propose(1).await.unwrap_err();
    assert!(!old.raft().metrics().network().peers.contains_key(&later));
    for node in [caller, old] {
        node.raft().shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_hosts_that_listen_at_an_ip_address_can_have_certificates_for_names() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::lease());
    let root = Authority::new(dir.path(), "root", None);
    let members = [(1, ports.peer(0)), (2, ports.peer(1))];
    let mut hosts = Vec::new();
    for (id, port) in members {
        let tls = for_host(&root, &format!("n{id}"), "localhost");
        let host = GroupHost::builder(RaftConfig::join_at(id, format!("localhost:{port}")))
            .storage(MemoryStorage::new())
            .transport(transport(&format!("127.0.0.1:{port}"), tls));
        hosts.push(host.replicate_groups(|_| Counter::default()).await.unwrap());
    }
    let members = members.map(|(id, port)| (id, format!("localhost:{port}")));
    let created = hosts[0].create_groups([GroupId::new(1)], members);
    tokio::time::timeout(raft_tests::TIMEOUT, created).await.unwrap().unwrap();
    for host in hosts {
        host.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_clients_are_served_whose_certificates_the_peers_would_accept() {
    let dir = tempfile::tempdir().unwrap();
    let root = Authority::new(dir.path(), "root", None);
    let below = Authority::new(dir.path(), "below", Some(&root));
    let further = Authority::new(dir.path(), "further", Some(&below));
    let beside = Authority::new(dir.path(), "beside", Some(&root));
    let node = start("127.0.0.1:0", beside.tls("node", &beside));
    node.serve_clients(listener(root.tls("front", &below)), |_, _, _| true).unwrap();
    node.raft().shutdown().await;
    for names in [vec![], vec!["node".into()]] {
        let node =
            start("127.0.0.1:0", Tls { allowed_names: names.clone(), ..root.tls("node", &root) });
        for clients in [&root, &below, &further] {
            let served = node.serve_clients(listener(root.tls("front", clients)), |_, _, _| true);
            let is_refused = served.is_err_and(|it| it.to_string().contains("separate root CA"));
            assert_eq!(is_refused, names.is_empty());
        }
        node.raft().shutdown().await;
    }
}
