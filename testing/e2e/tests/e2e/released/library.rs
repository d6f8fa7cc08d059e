//! Opens what applications stored with each version of the library.
//!
//! The states and commands in the submodules are those of the applications, and must not change.
//! The nodes keep the addresses in their stored memberships, but talk through an in-process
//! network, so they open no ports.

mod ledger;
mod v0_1_0;
mod v0_1_1;
mod v0_2_0;
mod v0_3_0;
mod v0_4_0;

use std::fs;
use std::path::PathBuf;

use raft_runtime::Consistency::Linearizable;
use raft_runtime::feed::Position;
use raft_runtime::{
    Builder, FileStorage, GroupHost, GroupId, Index, Loopback, Raft, RaftConfig, Replicated,
    SessionTag, State,
};
use raft_tests::{TIMEOUT, eventually};
use tempfile::TempDir;

use super::{read_json, unpack};

/// The files of one application: a directory for each node, and what its clients remembered.
struct Stored {
    dir: PathBuf,
    /// The address of a node, with `{}` in the place of its ID.
    address: &'static str,
    network: Loopback,
    _unpacked: TempDir,
}

impl Stored {
    fn unpack(version: &str, application: &str, address: &'static str) -> Self {
        Self::new(unpack(version, "library"), application, address)
    }

    fn empty(address: &'static str) -> Self {
        Self::new(TempDir::new().unwrap(), "", address)
    }

    fn new(unpacked: TempDir, application: &str, address: &'static str) -> Self {
        let dir = unpacked.path().join(application);
        Self { dir, address, network: Loopback::network(), _unpacked: unpacked }
    }

    /// Returns the path of a file that must exist. The library would create a missing one.
    fn file(&self, name: &str) -> PathBuf {
        let path = self.dir.join(name);
        assert!(path.exists(), "the archive has no {name}");
        path
    }

    fn node(&self, id: u64) -> (u64, String) {
        (id, self.address.replace("{}", &id.to_string()))
    }

    fn members(&self, count: u64) -> Vec<(u64, String)> {
        (1..=count).map(|id| self.node(id)).collect()
    }

    /// Returns the builder of a node in a single group of `count` members.
    fn member(&self, id: u64, count: u64) -> Builder {
        let config = RaftConfig::new(id, Vec::new()).with_addresses(self.members(count));
        self.complete(Raft::builder(config), id)
    }

    /// Returns the builder of a node with many groups.
    fn host(&self, id: u64) -> Builder {
        self.complete(GroupHost::builder(RaftConfig::join_at(id, self.node(id).1)), id)
    }

    fn complete(&self, builder: Builder, id: u64) -> Builder {
        let storage = FileStorage::open(self.dir.join(id.to_string())).unwrap();
        builder.storage(storage).transport(self.network.join()).operation_timeout(TIMEOUT)
    }

    /// Starts `count` hosts whose groups all have the same type.
    async fn hosts<S: State + Default>(&self, count: u64) -> Vec<GroupHost> {
        let mut hosts = Vec::new();
        for id in 1..=count {
            hosts.push(self.host(id).replicate_groups(|_| S::default()).await.unwrap());
        }
        hosts
    }

    /// The tag of a command that was already applied.
    fn used_tag(&self) -> SessionTag {
        let client = Index::new(read_json(self.file("session.txt")));
        SessionTag { client, serial: 1, answered: 0 }
    }

    fn position(&self, name: &str) -> Position {
        fs::read_to_string(self.file(name)).unwrap().parse().unwrap()
    }
}

/// Returns the state that these commands lead to.
fn after<S: State + Default>(commands: impl IntoIterator<Item = S::Command>) -> S {
    let mut state = S::default();
    for command in commands {
        state.apply(command);
    }
    state
}

async fn state<S: State + Clone>(node: &Replicated<S>) -> S {
    eventually("the state can be read", || node.read(Linearizable, S::clone)).await
}

/// Waits until a group runs on a host.
async fn running<S: State>(host: &GroupHost, id: u64) -> Replicated<S> {
    let what = format!("group {id} runs on host {}", host.id());
    eventually(&what, async || host.replicated(GroupId::new(id)).ok_or("not yet")).await
}

fn has(host: &GroupHost, id: u64) -> bool {
    host.list().iter().any(|replica| replica.id == GroupId::new(id))
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, async || holds().then_some(()).ok_or("not yet")).await;
}

async fn shut_down(hosts: impl IntoIterator<Item = GroupHost>) {
    for host in hosts {
        host.shutdown().await;
    }
}
