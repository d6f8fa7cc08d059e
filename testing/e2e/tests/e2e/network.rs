//! Links go down, lose frames in one direction, or lose the large ones; a member is suspended.
//!
//! Each member has a kernel network of its own, so that TCP and the members' use of it are tested
//! too: frames are lost without any error. In each test one member has the fault, while a load and
//! a register check all three.

use std::sync::Arc;

use raft_tests::{Cluster, History, Load, Settings, Switch, eventually};

use super::crashes::check_everywhere;
use super::register::{REGISTER, Register};

/// Larger than the MTU of a narrow link, so that no write gets through it.
const VALUE_BYTES: usize = 1000;

/// Writes that prove that the cluster serves: more than are in flight when a fault begins.
const PROGRESS: u64 = 100;

/// The member with the fault.
#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
}

/// Three members on a switch, one of which gets the fault, and the clients that check them.
struct Scenario {
    switch: Arc<Switch>,
    cluster: Cluster,
    faulty: usize,
    others: [usize; 2],
    load: Load,
    register: Register,
}

impl Scenario {
    /// Starts a healthy cluster, with writes through the two members that will stay healthy.
    async fn start(role: Role) -> Option<Self> {
        let switch = Arc::new(Switch::with_places(3)?);
        let settings = Settings { switch: Some(Arc::clone(&switch)), ..Settings::default() };
        let cluster = Cluster::start(settings).await;
        let leader = cluster.leader().await;
        let faulty = match role {
            Role::Leader => leader,
            Role::Follower => (leader + 1) % 3,
        };
        let others = [(faulty + 1) % 3, (faulty + 2) % 3];
        let urls = others.map(|member| cluster.url(member));
        let load = Load::start("others", &urls, 4, VALUE_BYTES);
        cluster.client(others[0]).write(REGISTER, &format!("{:020}", 0)).await.unwrap();
        let register = Register::start(&cluster, &others);
        load.progress(PROGRESS).await;
        register.grown().await;
        Some(Self { switch, cluster, faulty, others, load, register })
    }

    /// Waits until the other two members have served more writes.
    async fn others_serve(&self) {
        self.load.progress(PROGRESS).await;
        self.register.grown().await;
    }

    /// The others keep serving, and the isolated member acknowledges nothing.
    async fn only_others_serve(&self) -> History {
        let urls = [self.cluster.url(self.faulty)];
        let alone = Load::start("alone", &urls, 4, VALUE_BYTES);
        self.others_serve().await;
        // Reads that were answered before the fault may still be counted until here.
        let reads = self.register.reads(self.faulty);
        self.others_serve().await;
        assert_eq!(self.register.reads(self.faulty), reads, "linearizable reads without a quorum");
        assert_eq!(alone.acknowledged(), 0, "writes without a quorum");
        alone.stop().await
    }

    /// Heals the fault, and checks that all three have the data that the clients were promised.
    async fn heal_and_check(self, alone: Option<History>) {
        self.switch.heal();
        self.others_serve().await;
        let client = self.cluster.client(self.faulty);
        eventually("the faulty member answers again", || client.read("nothing")).await;
        self.cluster.leader().await;
        let history = self.load.stop().await;
        self.register.stop().await;
        for history in alone.iter().chain([&history]) {
            check_everywhere(&self.cluster, history).await;
        }
    }
}

async fn is_unplugged(role: Role) {
    let Some(scenario) = Scenario::start(role).await else { return };
    scenario.switch.unplug(scenario.faulty);
    let alone = scenario.only_others_serve().await;
    scenario.heal_and_check(Some(alone)).await;
}

/// The cable of a follower is pulled: the others keep serving, and it acknowledges nothing. Plugged
/// in again, it has everything.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_cable_confirms_nothing() {
    is_unplugged(Role::Follower).await;
}

/// The cable of the leader is pulled: it acknowledges nothing, and the others elect another one.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_cable_confirms_nothing() {
    is_unplugged(Role::Leader).await;
}

/// A leader that can send but not receive, not even acknowledgements of TCP, steps down.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_receives_no_frame_steps_down() {
    let Some(scenario) = Scenario::start(Role::Leader).await else { return };
    for other in scenario.others {
        scenario.switch.cut(other, scenario.faulty);
    }
    let alone = scenario.only_others_serve().await;
    scenario.heal_and_check(Some(alone)).await;
}

/// A leader that can receive but not send is replaced, and follows when the network is healed.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_frames_are_lost_is_replaced() {
    let Some(scenario) = Scenario::start(Role::Leader).await else { return };
    for other in scenario.others {
        scenario.switch.cut(scenario.faulty, other);
    }
    let alone = scenario.only_others_serve().await;
    scenario.heal_and_check(Some(alone)).await;
}

/// A firewall blocks the peer port of the leader, which can still dial the others. It goes on
/// serving its own clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_nobody_can_dial_serves_its_clients() {
    let Some(scenario) = Scenario::start(Role::Leader).await else { return };
    let (cluster, faulty) = (&scenario.cluster, scenario.faulty);
    let logged = cluster.log(scenario.others[0]).len();
    for other in scenario.others {
        scenario.switch.block_port(other, faulty, cluster.ports().peer(faulty));
    }
    let own = Load::start("own", &[cluster.url(faulty)], 4, VALUE_BYTES);
    own.progress(PROGRESS).await;
    let own = own.stop().await;
    let blocked = format!("at {}:", Switch::address(faulty));
    cluster.log(scenario.others[0]).wait_for(logged, &blocked).await;
    scenario.heal_and_check(Some(own)).await;
}

/// The cable of the first leader has a loose contact: the cluster serves in every state of it, and
/// nothing is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_loose_contact_costs_no_acknowledged_write() {
    const FLAPS: usize = 10;
    let Some(scenario) = Scenario::start(Role::Leader).await else { return };
    for _ in 0..FLAPS {
        scenario.switch.unplug(scenario.faulty);
        scenario.load.progress(10).await;
        scenario.switch.plug(scenario.faulty);
        scenario.load.progress(10).await;
    }
    scenario.heal_and_check(None).await;
}

async fn is_behind_a_black_hole(role: Role) {
    let Some(scenario) = Scenario::start(role).await else { return };
    scenario.switch.narrow(scenario.faulty);
    scenario.others_serve().await;
    scenario.others_serve().await;
    scenario.heal_and_check(None).await;
}

/// Large packets to and from a follower are lost, and small ones pass: the others keep serving, and
/// it catches up afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_behind_a_black_hole_does_not_delay_the_others() {
    is_behind_a_black_hole(Role::Follower).await;
}

/// Large packets to and from the leader are lost. It must be replaced, although its heartbeats
/// would pass and prevent an election.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_behind_a_black_hole_is_replaced() {
    is_behind_a_black_hole(Role::Leader).await;
}

/// Large packets are lost between all members, as in a tunnel with a smaller MTU. Members that
/// receive nothing after the handshake try smaller packets, which pass.
#[tokio::test(flavor = "multi_thread")]
async fn members_find_a_way_through_a_black_hole() {
    let Some(scenario) = Scenario::start(Role::Leader).await else { return };
    scenario.switch.narrow_all_a_little();
    scenario.others_serve().await;
    scenario.others_serve().await;
    scenario.heal_and_check(None).await;
}

async fn stands_still(role: Role) {
    let Some(mut scenario) = Scenario::start(role).await else { return };
    scenario.cluster.process(scenario.faulty).pause();
    // More than the buffers of a connection hold.
    let urls = scenario.others.map(|member| scenario.cluster.url(member));
    let large = Load::start("large", &urls, 4, 1 << 18);
    large.progress(PROGRESS).await;
    scenario.others_serve().await;
    scenario.cluster.process(scenario.faulty).resume();
    let large = large.stop().await;
    scenario.heal_and_check(Some(large)).await;
}

/// A follower is suspended with open connections: the kernel accepts data until its buffers are
/// full. The others keep serving.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_reads_nothing_does_not_stop_the_others() {
    stands_still(Role::Follower).await;
}

/// A leader is suspended and resumed after another one was elected: it notices that before it
/// acknowledges anything.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stood_still_learns_that_it_was_replaced() {
    stands_still(Role::Leader).await;
}
