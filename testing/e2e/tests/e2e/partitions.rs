//! The network between members breaks: in two, in one direction only, and heals again.

use std::time::Duration;

use raft_api::etcdserverpb::{StatusRequest, StatusResponse};
use raft_api::tonic::Status;
use raft_tests::{Cluster, Failure, Load, Settings, eventually};
use tokio::time::{Instant, timeout};

use super::register::{REGISTER, Register};

const ELECTION: Duration = Duration::from_millis(250);

/// The time limit of a request: five seconds, and two elections.
const REQUEST_LIMIT: Duration = Duration::from_millis(5500);

/// Extra time for a busy machine.
const SLACK: Duration = Duration::from_secs(4);

async fn proxied() -> Cluster {
    let election_ms = u32::try_from(ELECTION.as_millis()).unwrap();
    Cluster::start(Settings { is_proxied: true, election_ms, ..Settings::default() }).await
}

/// The error of a call, which must come within the time limit of a request.
async fn refused<T>(call: impl Future<Output = Result<T, Status>>) -> Failure {
    let begun = Instant::now();
    let answer = timeout(REQUEST_LIMIT + SLACK, call).await;
    let answer = answer.unwrap_or_else(|_| panic!("no answer for {:?}", begun.elapsed()));
    let Err(status) = answer else { panic!("a member without a majority answered") };
    let failure = Failure::of(&status);
    assert!(matches!(failure, Failure::Etcd(_)), "{failure}");
    failure
}

/// The leader alone is cut off from the other two. It commits nothing and answers no linearizable
/// read, but still serves serializable ones; the majority keeps serving. Healed, it follows and has
/// everything. All the while no read through any member was stale.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_majority_answers_nothing_that_could_be_wrong() {
    let cluster = proxied().await;
    cluster.client(0).write(REGISTER, &format!("{:020}", 0)).await.unwrap();
    let old = cluster.leader().await;
    let majority: Vec<usize> = (0..3).filter(|member| *member != old).collect();
    let register = Register::start(&cluster, &majority);
    register.grown().await;

    cluster.network().isolate(old);
    // These writes start at once, while the member may still believe that it leads.
    let alone = Load::start("alone", &[cluster.url(old)], 4, 10);
    let urls: Vec<String> = majority.iter().map(|member| cluster.url(*member)).collect();
    let others = Load::start("others", &urls, 4, 10);
    others.progress(100).await;
    let newest = register.grown().await;
    let reads_before = register.reads(old);

    let client = cluster.client(old);
    let local = client.read_local(REGISTER).await.unwrap().unwrap();
    assert!(local.parse::<u64>().unwrap() < newest, "it cannot know what the majority wrote");
    let read = client.read(REGISTER);
    let write = client.write("never", "acknowledged");
    let health = raft_tests::http(cluster.ports().client(old), "GET", "/readyz");
    let (_, _, health) = tokio::join!(refused(read), refused(write), health);
    assert_eq!(health.unwrap().status, 503);
    assert_eq!(register.reads(old), reads_before, "linearizable reads of the minority");
    assert_eq!(alone.acknowledged(), 0, "writes of the minority");
    let alone = alone.stop().await;
    let there = client.read_all("alone", true).await.unwrap();
    assert_eq!(there.count, 0, "it executed what it could not commit");
    others.progress(100).await;

    cluster.network().heal();
    let goal = register.grown().await;
    eventually("the old leader follows", || async {
        let found = client.read(REGISTER).await.map_err(|status| status.to_string())?;
        let found: u64 = found.unwrap().parse().unwrap();
        if found >= goal { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
    let others = others.stop().await;
    register.stop().await;
    for member in 0..3 {
        alone.check(&cluster.client(member)).await;
        others.check(&cluster.client(member)).await;
    }
}

/// A leader that can send but not receive would block the cluster for ever: it steps down, and the
/// others elect a new one. Its clients get errors with an unknown outcome, correctly: the others
/// have and apply some of the writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_receive_steps_down() {
    let cluster = proxied().await;
    let deaf = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|member| *member != deaf).collect();
    let urls: Vec<String> = others.iter().map(|member| cluster.url(*member)).collect();
    let unheard = Load::start("unheard", &[cluster.url(deaf)], 8, 10);
    unheard.progress(50).await;
    for other in &others {
        cluster.network().cut(*other, deaf);
    }
    let heard = Load::start("heard", &urls, 4, 10);
    heard.progress(100).await;
    // Until every client of the isolated leader has an answer, if only a timeout.
    let unheard = unheard.stop().await;
    cluster.network().heal();
    cluster.leader().await;
    let client = cluster.client(deaf);
    eventually("the old leader reaches a quorum again", || client.read("nothing")).await;
    let heard = heard.stop().await;
    heard.check(&cluster.client(deaf)).await;
    let report = unheard.check(&cluster.client(deaf)).await;
    assert!(report.executed > 0, "no write of unknown outcome was executed: {report:?}");
}

/// A follower that can receive but not send does not affect the others: the leader stays, and
/// service is not interrupted. Healed, it has what it missed.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_send_does_not_disturb_the_others() {
    let cluster = proxied().await;
    let leader = cluster.leader().await;
    let (mute, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let term = |status: StatusResponse| status.raft_term;
    let client = cluster.client(leader);
    let before = term(client.status(StatusRequest {}).await.unwrap());
    for to in [leader, other] {
        cluster.network().cut(mute, to);
    }
    let load = Load::start("w", &[cluster.url(leader), cluster.url(other)], 4, 10);
    load.progress(300).await;
    let during = term(client.status(StatusRequest {}).await.unwrap());
    assert_eq!(during, before, "an election took place");
    cluster.network().heal();
    let history = load.stop().await;
    let client = cluster.client(mute);
    eventually("the follower reaches a quorum again", || client.read("nothing")).await;
    history.check(&cluster.client(mute)).await;
}
