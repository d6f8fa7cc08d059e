//! The faults that end by themselves, for servers and library alike.
//!
//! Several tasks inject them at the same time, so that they overlap with each other and with those
//! of the workload.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::task::JoinSet;

use super::stage::{Stage, linger, pass};
use super::{Mix, Workload, slowness};
use crate::disk::{Random, VolatileDisk};

/// A fault lasts up to several election timeouts, in milliseconds.
const LENGTH_MAX: usize = 2_000;

/// The longest pause between two faults of one task, in milliseconds.
const PAUSE_MAX: usize = 4_000;

/// Adds these faults to the tasks of a workload, and returns when all have ended.
pub(super) async fn inject(stage: &Arc<Stage>, mut tasks: JoinSet<()>) {
    // An operation takes no step while a host is silent, so it needs some time between the faults.
    let pause_max =
        PAUSE_MAX * if let Workload::Operations(_) = stage.plan.workload { 6 } else { 1 };
    match stage.plan.mix {
        Mix::All => {
            start(stage, pause_max, &mut tasks);
            // Slow faults last longer than the others, so longer pauses keep them from dominating.
            slowness::start(stage, 3 * pause_max, &mut tasks);
        }
        Mix::Slow => slowness::start(stage, pause_max / 4, &mut tasks),
    }
    pass(stage.plan.duration).await;
    stage.is_calm.store(true, Ordering::Relaxed);
    tasks.join_all().await;
}

/// Adds one task for partitions, and two that disturb processes.
fn start(stage: &Arc<Stage>, pause_max: usize, tasks: &mut JoinSet<()>) {
    for task in 0..3 {
        let (stage, mut random) = (Arc::clone(stage), stage.random(task));
        tasks.spawn(async move {
            while !stage.is_calm() {
                linger(&mut random, pause_max).await;
                if task == 0 {
                    partition(&stage, &mut random).await;
                } else {
                    disturb(&stage, &mut random).await;
                }
            }
        });
    }
}

async fn partition(stage: &Stage, random: &mut Random) {
    let (one, began) = (random.below(stage.size), stage.journal.now());
    let others: Vec<usize> = (0..stage.size).filter(|other| *other != one).collect();
    let (kind, outgoing, incoming): (_, &[usize], &[usize]) = match random.below(5) {
        0 => ("cut outgoing", &others, &[]),
        1 => ("cut incoming", &[], &others),
        2 => ("cut link", &others[..1], &others[..1]),
        _ => ("isolation", &others, &others),
    };
    let cluster = stage.cluster().await;
    let incoming = incoming.iter().map(|other| (*other, one));
    for (from, to) in outgoing.iter().map(|other| (one, *other)).chain(incoming) {
        cluster.network().cut(from, to);
    }
    drop(cluster);
    linger(random, LENGTH_MAX).await;
    let cluster = stage.cluster().await;
    // The bytes that were held back are lost, or else they arrive late.
    if random.chance(50) {
        cluster.network().sever(one);
    }
    cluster.network().heal();
    stage.journal.fault(kind, &[one], began);
}

/// Disturbs one process, or now and then all of them.
async fn disturb(stage: &Stage, random: &mut Random) {
    let (one, choice) = (random.below(stage.size), random.below(12));
    let members: Vec<usize> = if choice < 2 { (0..stage.size).collect() } else { vec![one] };
    let _claims = stage.claim(&members).await;
    let (began, disk) = (stage.journal.now(), stage.disks.get(one));
    let kind = match (choice, disk) {
        (0 | 2 | 3, Some(_)) => lose_power(stage, &members, random).await,
        (4, Some(disk)) => {
            disk.hold_syncs();
            linger(random, LENGTH_MAX).await;
            disk.release_syncs();
            "stalled disk"
        }
        (5, Some(disk)) => {
            disk.set_full(true);
            linger(random, 2 * LENGTH_MAX).await;
            disk.set_full(false);
            "full disk"
        }
        (6 | 7, _) if stage.plan.faketime.is_some() => {
            let seconds = (random.next() % [60, 2 * 86_400][random.below(2)]).cast_signed();
            stage.set_clock(one, if random.chance(50) { seconds } else { -seconds });
            "clock jump"
        }
        (8 | 9, _) => {
            stage.cluster().await.process(one).pause();
            linger(random, LENGTH_MAX).await;
            stage.cluster().await.process(one).resume();
            "pause"
        }
        _ => {
            stage.kill(&members).await;
            linger(random, LENGTH_MAX).await;
            stage.launch(&members).await;
            "kill"
        }
    };
    stage.journal.fault(kind, &members, began);
}

/// Ends processes, and drops any part of what they have not synced.
pub(super) async fn lose_power(
    stage: &Stage,
    members: &[usize],
    random: &mut Random,
) -> &'static str {
    let disks = || members.iter().map(|member| &stage.disks[*member]);
    // These disks sync at once, so without a delay hardly anything would be unsynced.
    disks().for_each(VolatileDisk::hold_syncs);
    linger(random, 200).await;
    disks().for_each(VolatileDisk::fail);
    disks().for_each(VolatileDisk::release_syncs);
    stage.kill(members).await;
    for member in members {
        stage.disks[*member].lose_power(random.next());
        stage.cluster().await.network().sever(*member);
    }
    linger(random, LENGTH_MAX / 2).await;
    stage.launch(members).await;
    "power failure"
}
