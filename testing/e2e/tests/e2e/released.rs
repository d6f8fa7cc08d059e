//! Data of released versions opens whole.

mod library;
mod values;

use std::fs;
use std::path::Path;

use raft_api::etcdserverpb::{LeaseLeasesRequest, RangeRequest};
use raft_tests::{Cluster, Settings};
use ruzstd::decoding::StreamingDecoder;

/// For each released version, the data directories of three members that stopped in order, and
/// the data of this module's submodules. Each file is compressed with Zstandard.
const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data");

fn unpack(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            unpack(&path, &to.join(path.file_name().unwrap()));
        } else {
            let mut packed = fs::File::open(&path).unwrap();
            let mut file = fs::File::create(to.join(path.file_stem().unwrap())).unwrap();
            let mut unpacked = StreamingDecoder::new(&mut packed).unwrap();
            std::io::copy(&mut unpacked, &mut file).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_1_0_opens_whole() {
    opens_whole("released-0.1.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_1_1_opens_whole() {
    opens_whole("released-0.1.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_2_0_opens_whole() {
    opens_whole("released-0.2.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_3_0_opens_whole() {
    opens_whole("released-0.3.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_4_0_opens_whole() {
    opens_whole("released-0.4.0").await;
}

/// Keys, their history, a lease, users and their permissions exist, and the cluster serves
/// requests. It has other addresses than it had, and one member takes incremental snapshots.
async fn opens_whole(release: &str) {
    let flags = vec!["--initial-cluster-state=existing".to_owned()];
    let settings = Settings { token: "released".to_owned(), flags, ..Settings::default() };
    let mut cluster = Cluster::prepare(settings);
    cluster.set_flags(1, &["--incremental-snapshots".to_owned()]);
    for member in 0..cluster.len() {
        let from = Path::new(DATA).join(release).join(cluster.name(member));
        unpack(&from, &cluster.data_dir(member));
        cluster.launch(member);
    }
    for member in 0..cluster.len() {
        cluster.ready(member).await;
        let client = cluster.client(member);
        let root = client.as_user("root", "secret").await.unwrap();
        let all = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let found = root.range(all).await.unwrap();
        assert_eq!((found.header.unwrap().revision, found.count), (437, 94));
        assert_eq!(root.read("key/0").await.unwrap().as_deref(), Some("value-360"));
        assert_eq!(root.read("empty").await.unwrap().as_deref(), Some(""));
        assert_eq!(root.read("ключ").await.unwrap().as_deref(), Some("значение ☃"));
        let old = RangeRequest { key: "key/1".into(), revision: 357, ..RangeRequest::default() };
        assert_eq!(root.range(old).await.unwrap().kvs.len(), 1, "of an old revision");

        let leases = root.lease_leases(LeaseLeasesRequest {}).await.unwrap().leases;
        let with_lease = RangeRequest { key: "leased".into(), ..RangeRequest::default() };
        let lease = root.range(with_lease).await.unwrap().kvs.remove(0).lease;
        assert_eq!(leases.iter().map(|known| known.id).collect::<Vec<_>>(), [lease]);

        let alice = client.as_user("alice", "wonder").await.unwrap();
        assert!(alice.read("key/0").await.unwrap().is_some());
        assert!(alice.read("empty").await.is_err(), "she may read nothing else");
    }
    let root = cluster.client(0).as_user("root", "secret").await.unwrap();
    assert_eq!(root.write("new", "1").await.unwrap(), 438);
}
