//! Cables are pulled, lose frames in one direction, or lose the large ones; a member stands still.
//!
//! Each member has a network of its own, made by the kernel, so that TCP and what the members make
//! of it are under test too: what is lost is lost without a word. In each story one member has the
//! trouble, and a load, a register and the same judges as everywhere watch all three.

use std::sync::Arc;

use raft_tests::{Cluster, History, Load, Settings, Switch, eventually};

use super::crashes::judge_everywhere;
use super::register::{REGISTER, Register};

/// Larger than what a narrow cable carries, so that no write gets through it.
const VALUE_BYTES: usize = 1000;

/// Writes that show that the service is there: more than are under way when a fault begins.
const PROGRESS: u64 = 100;

/// The member with the fault.
#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
}

/// Three members on a switch, one of which will have trouble, and what watches them.
struct Scene {
    switch: Arc<Switch>,
    cluster: Cluster,
    troubled: usize,
    others: [usize; 2],
    load: Load,
    register: Register,
}

impl Scene {
    /// All is well, and writes go through the members that will stay so.
    async fn start(role: Role) -> Option<Self> {
        let switch = Arc::new(Switch::with_places(3)?);
        let settings = Settings { switch: Some(Arc::clone(&switch)), ..Settings::default() };
        let cluster = Cluster::start(settings).await;
        let leader = cluster.leader().await;
        let troubled = match role {
            Role::Leader => leader,
            Role::Follower => (leader + 1) % 3,
        };
        let others = [(troubled + 1) % 3, (troubled + 2) % 3];
        let urls = others.map(|member| cluster.url(member));
        let load = Load::start("others", &urls, 4, VALUE_BYTES);
        cluster.client(others[0]).write(REGISTER, &format!("{:020}", 0)).await.unwrap();
        let register = Register::start(&cluster, &others);
        load.progress(PROGRESS).await;
        register.grown().await;
        Some(Self { switch, cluster, troubled, others, load, register })
    }

    /// The others keep serving.
    async fn goes_on(&self) {
        self.load.progress(PROGRESS).await;
        self.register.grown().await;
    }

    /// The others keep serving, and the isolated member acknowledges nothing.
    async fn goes_on_without_one(&self) -> History {
        let urls = [self.cluster.url(self.troubled)];
        let alone = Load::start("alone", &urls, 4, VALUE_BYTES);
        self.goes_on().await;
        // Reads that were answered before the fault may still be counted until here.
        let reads = self.register.reads(self.troubled);
        self.goes_on().await;
        assert_eq!(
            self.register.reads(self.troubled),
            reads,
            "linearizable reads without a quorum"
        );
        assert_eq!(alone.acknowledged(), 0, "writes without a quorum");
        alone.stop().await
    }

    /// After the fault, all three have the same data, which matches the answers of the clients.
    async fn ends_well(self, alone: Option<History>) {
        self.switch.heal();
        self.goes_on().await;
        let client = self.cluster.client(self.troubled);
        eventually("who had trouble answers again", || client.read("nothing")).await;
        self.cluster.leader().await;
        let history = self.load.stop().await;
        self.register.stop().await;
        for history in alone.iter().chain([&history]) {
            judge_everywhere(&self.cluster, history).await;
        }
    }
}

async fn is_unplugged(role: Role) {
    let Some(scene) = Scene::start(role).await else { return };
    scene.switch.unplug(scene.troubled);
    let alone = scene.goes_on_without_one().await;
    scene.ends_well(Some(alone)).await;
}

/// The cable of a follower is pulled: the others keep serving, and it acknowledges nothing. Plugged
/// in again, it has everything.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_cable_confirms_nothing() {
    is_unplugged(Role::Follower).await;
}

/// The same happens to the leader: the others elect another one.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_cable_confirms_nothing() {
    is_unplugged(Role::Leader).await;
}

/// A leader that can send but not receive, not even acknowledgements of TCP, steps down.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hears_no_frame_gives_way() {
    let Some(scene) = Scene::start(Role::Leader).await else { return };
    for other in scene.others {
        scene.switch.cut(other, scene.troubled);
    }
    let alone = scene.goes_on_without_one().await;
    scene.ends_well(Some(alone)).await;
}

/// A leader that can receive but not send is replaced, and follows when the network is healed.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_frames_are_lost_is_replaced() {
    let Some(scene) = Scene::start(Role::Leader).await else { return };
    for other in scene.others {
        scene.switch.cut(scene.troubled, other);
    }
    let alone = scene.goes_on_without_one().await;
    scene.ends_well(Some(alone)).await;
}

/// The cable of the first leader has a loose contact: the cluster serves in every state of it, and
/// nothing is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_loose_contact_costs_no_acknowledged_write() {
    const FLAPS: usize = 10;
    let Some(scene) = Scene::start(Role::Leader).await else { return };
    for _ in 0..FLAPS {
        scene.switch.unplug(scene.troubled);
        scene.load.progress(10).await;
        scene.switch.plug(scene.troubled);
        scene.load.progress(10).await;
    }
    scene.ends_well(None).await;
}

async fn is_behind_a_black_hole(role: Role) {
    let Some(scene) = Scene::start(role).await else { return };
    scene.switch.narrow(scene.troubled);
    scene.goes_on().await;
    scene.goes_on().await;
    scene.ends_well(None).await;
}

/// Large packets to and from a follower are lost, and small ones pass: the others keep serving, and
/// it catches up afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_behind_a_black_hole_does_not_delay_the_others() {
    is_behind_a_black_hole(Role::Follower).await;
}

/// The same happens to the leader. Its heartbeats would pass and prevent the election of a leader
/// whose entries arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_behind_a_black_hole_is_replaced() {
    is_behind_a_black_hole(Role::Leader).await;
}

/// Large packets are lost between all members, as in a tunnel with a smaller MTU. Members that
/// shook hands hear nothing more, and try smaller packets: these pass.
#[tokio::test(flavor = "multi_thread")]
async fn members_find_a_way_through_a_black_hole() {
    let Some(scene) = Scene::start(Role::Leader).await else { return };
    scene.switch.narrow_all_a_little();
    scene.goes_on().await;
    scene.goes_on().await;
    scene.ends_well(None).await;
}

async fn stands_still(role: Role) {
    let Some(mut scene) = Scene::start(role).await else { return };
    scene.cluster.process(scene.troubled).pause();
    // More than the buffers of a connection hold.
    let urls = scene.others.map(|member| scene.cluster.url(member));
    let large = Load::start("large", &urls, 4, 1 << 18);
    large.progress(PROGRESS).await;
    scene.goes_on().await;
    scene.cluster.process(scene.troubled).resume();
    let large = large.stop().await;
    scene.ends_well(Some(large)).await;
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
