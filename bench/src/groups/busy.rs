//! Three nodes with many groups in this process, which speak TCP.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raft_runtime::{FileStorage, GroupHost, GroupId, Host, Raft, RaftConfig};
use raft_supervisor::Ports;
use tokio::runtime::Runtime;

use crate::cluster::{Count, drive, ours};
use crate::error::BenchError;
use crate::implementation::{ClientLoad, Cluster};
use crate::statistics::Slice;

struct Busy {
    clients: Runtime,
    hosts: Vec<GroupHost>,
    /// The leader of each group.
    leaders: Arc<[Raft]>,
    _ports: Ports,
}

/// Starts a node, which waits for groups.
pub(super) fn host(
    id: u64,
    directory: &Path,
    addresses: &[SocketAddr],
) -> Result<GroupHost, BenchError> {
    let own = addresses[usize::try_from(id).expect("one of three") - 1];
    let storage = FileStorage::open(directory.join(id.to_string()))?;
    let config = RaftConfig::join_at(id, own.to_string());
    Host::builder(config).storage(storage).start_host().map_err(ours)
}

/// Starts a group on a node.
pub(super) fn start(
    host: &GroupHost,
    group: u64,
    addresses: &[SocketAddr],
) -> Result<Raft, BenchError> {
    let group = GroupId::new(group);
    host.create(group, (1..).zip(addresses.iter().map(ToString::to_string))).map_err(ours)?;
    host.group(group).state_machine(Count::default()).start().map_err(ours)
}

/// The addresses of three nodes.
pub(super) fn addresses(ports: &Ports) -> Vec<SocketAddr> {
    (0..3).map(|place| SocketAddr::from((Ipv4Addr::LOCALHOST, ports.peer(place)))).collect()
}

/// Starts `groups` groups, and waits until each has a leader.
pub(super) fn open(groups: u64, directory: &Path) -> Result<Box<dyn Cluster>, BenchError> {
    let clients = Runtime::new().map_err(ours)?;
    let ports = Ports::lease();
    let addresses = addresses(&ports);
    let hosts = (1..=3).map(|id| host(id, directory, &addresses));
    let hosts = hosts.collect::<Result<Vec<_>, _>>()?;
    let mut members = Vec::new();
    for group in 1..=groups {
        let nodes = hosts.iter().map(|host| start(host, group, &addresses));
        members.push(nodes.collect::<Result<Vec<_>, _>>()?);
    }
    let mut leaders = Vec::new();
    for nodes in members {
        clients.block_on(nodes[0].propose("")).map_err(ours)?;
        let leader = nodes[0].leader();
        let leads = |node: &&Raft| Some(node.id()) == leader;
        leaders.push(nodes.iter().find(leads).unwrap_or(&nodes[0]).clone());
    }
    Ok(Box::new(Busy { clients, hosts, leaders: leaders.into(), _ports: ports }))
}

impl Cluster for Busy {
    fn run(&mut self, load: &ClientLoad) -> Result<Slice, BenchError> {
        let (leaders, command) = (Arc::clone(&self.leaders), load.command.clone());
        let next = Arc::new(AtomicUsize::new(0));
        self.clients.block_on(drive(load, move || {
            let place = next.fetch_add(1, Ordering::Relaxed) % leaders.len();
            let (leader, command) = (leaders[place].clone(), command.clone());
            async move { leader.propose(command).await.map(drop).map_err(ours) }
        }))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for host in &self.hosts {
            self.clients.block_on(host.shutdown());
        }
    }
}
