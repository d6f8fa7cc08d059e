//! The certificate of a library's client opens the port of clients, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};

use raft_runtime::remote::{Action, Caller, Client, Listener, Queries};
use raft_runtime::{
    Consistency, GroupId, MemoryStorage, Protection, Raft, RaftConfig, Replicated, State,
    TcpConfig, TcpTransport, Tls, probe,
};
use raft_tests::Ports;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl State for Counter {
    type Command = u64;
    type Answer = ();
    fn apply(&mut self, number: u64) {
        self.0 += number;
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

    group("ada").await.propose(2).await.unwrap();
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
