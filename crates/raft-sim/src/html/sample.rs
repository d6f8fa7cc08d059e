//! Two invented reports for tests: a short one written by hand, and a long one.

use raft_core::{EntryId, Index, NodeId, RoleName, Term};

use crate::report::Report;
use crate::trace::{ProcessState, Trace, TraceEvent, What};

pub(crate) fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

/// Builds a trace event by event.
#[derive(Default)]
pub(crate) struct TraceBuilder {
    pub(crate) trace: Trace,
    step: u64,
    at: u64,
    packets: u64,
    terms: [u64; 8],
    ways: Vec<u64>,
}

impl TraceBuilder {
    pub(crate) fn new(nodes: u64) -> Self {
        let mut builder = Self::default();
        builder.trace.nodes = (1..=nodes).map(node).collect();
        builder
    }

    /// Begins the next event, `micros` microseconds later.
    pub(crate) fn after(&mut self, micros: u64) -> &mut Self {
        self.step += 1;
        self.at += micros * 1_000;
        self
    }

    pub(crate) fn push(&mut self, what: What) {
        self.trace.events.push(TraceEvent { step: self.step, at: self.at, what });
    }

    fn term(&self, id: u64) -> u64 {
        self.terms[usize::try_from(id).expect("small")]
    }

    pub(crate) fn send(&mut self, from: u64, to: u64, fields: &str) -> u64 {
        self.packets += 1;
        self.ways.push(to);
        let text = format!("n{from}@{} → n{to} {fields}", self.term(from));
        let is_heartbeat = fields.contains("[]") || fields.contains("beat");
        let (packet, from, to) = (self.packets, node(from), node(to));
        self.push(What::Sent { packet, from, to, text, is_heartbeat });
        packet
    }

    pub(crate) fn arrive(&mut self, packet: u64) {
        let to = node(self.ways[usize::try_from(packet - 1).expect("small")]);
        self.push(What::Arrived { packet, to });
    }

    pub(crate) fn vanish(&mut self, packet: u64, why: &'static str) {
        self.push(What::Vanished { packet, why });
    }

    pub(crate) fn role(&mut self, id: u64, term: u64, role: RoleName, leader: Option<u64>) {
        self.terms[usize::try_from(id).expect("small")] = term;
        let (term, leader) = (Term::new(term), leader.map(node));
        self.push(What::Role { node: node(id), term, role, leader });
    }

    pub(crate) fn commit(&mut self, id: u64, index: u64, term: u64) {
        let upto = EntryId::new(Term::new(term), Index::new(index));
        self.push(What::Committed { node: node(id), upto });
    }

    pub(crate) fn apply(&mut self, id: u64, index: u64) {
        self.push(What::Applied { node: node(id), upto: Index::new(index) });
    }

    pub(crate) fn wrote(&mut self, id: u64, text: &str) {
        self.push(What::Wrote { node: node(id), text: text.into() });
    }

    pub(crate) fn process(&mut self, id: u64, state: ProcessState, text: &str) {
        self.push(What::Process { node: node(id), state, text: text.into() });
    }

    pub(crate) fn fault(&mut self, ids: &[u64], text: &str) {
        let nodes = ids.iter().copied().map(node).collect();
        self.push(What::Fault { nodes, text: text.into() });
    }

    pub(crate) fn client(&mut self, id: u64, text: &str) {
        self.push(What::Client { node: node(id), text: text.into() });
    }

    pub(crate) fn report(self, statement: &str) -> Report {
        Report {
            seed: 42,
            command: "cargo run --release -p raft-sim -- replay 42".into(),
            mutant: Some("M03 acknowledges before the sync".into()),
            oracle: "durable quorum".into(),
            statement: statement.into(),
            at: self.at,
            step: self.step,
            world: [
                ("nodes", "3"),
                ("pre-vote", "on"),
                ("network.loss", "0.031"),
                ("disk", "4 KiB"),
            ]
            .map(|(name, value)| (name.into(), value.into()))
            .to_vec(),
            choices: vec!["network.delay #12 = 4000".into(), "crash.victim #1 = n3".into()],
            choices_before: 4_711,
            disks: vec![
                (node(1), "term=4 vote=n1 [1@4 2@4 3@4]".into()),
                (node(2), "term=4 vote=n1 [1@4]\nsnapshot none".into()),
                (node(3), "term=4 vote=n1 [1@4]".into()),
            ],
            history: vec!["c1 put a=1 → ok at 3@4".into(), "c1 get a → nothing".into()],
            known_bugs: vec!["etcd 11651: a restarted follower acknowledges too much".into()],
            trace: self.trace,
        }
    }
}

/// An election, replication, a lost message, a crash, a failure: three nodes, some sixty events.
pub(crate) fn short() -> Report {
    let mut builder = TraceBuilder::new(3);
    builder.push(What::Part { text: "storm".into() });
    elect(&mut builder);
    replicate(&mut builder);
    let statement =
        "n1 reports commit 3@4, expected on the disks of 2 of 3 nodes, found on n1 alone";
    builder.after(0).push(What::Failure { node: Some(node(1)), text: statement.into() });
    builder.report(statement)
}

fn elect(builder: &mut TraceBuilder) {
    builder.after(151_200).role(1, 3, RoleName::PreCandidate, None);
    let asks = [builder.send(1, 2, "PreVote last=0@0"), builder.send(1, 3, "PreVote last=0@0")];
    builder.vanish(asks[1], "lost");
    builder.after(2_100).arrive(asks[0]);
    let answer = builder.send(2, 1, "PreVoteResponse granted");
    builder.after(1_900).arrive(answer);
    builder.role(1, 4, RoleName::Candidate, None);
    builder.after(400).wrote(1, "term=4 vote=n1");
    let asks =
        [builder.send(1, 2, "RequestVote last=0@0"), builder.send(1, 3, "RequestVote last=0@0")];
    builder.after(1_700).arrive(asks[1]);
    builder.role(3, 4, RoleName::Follower, None);
    builder.after(600).arrive(asks[0]);
    builder.role(2, 4, RoleName::Follower, None);
    builder.after(350).wrote(3, "term=4 vote=n1");
    let grant = builder.send(3, 1, "RequestVoteResponse granted");
    builder.after(1_800).arrive(grant);
    builder.role(1, 4, RoleName::Leader, Some(1));
    let noops =
        [2, 3].map(|to| builder.send(1, to, "AppendEntries prev=0@0 [1@4] commit=0 round=1"));
    builder.after(300).wrote(1, "1@4");
    for (to, noop) in [2, 3].into_iter().zip(noops) {
        builder.after(1_500).arrive(noop);
        builder.role(to, 4, RoleName::Follower, Some(1));
        builder.after(300).wrote(to, "term=4 vote=n1 1@4");
        let answer = builder.send(to, 1, "AppendEntriesResponse match=1 accepted=1 round=1");
        builder.after(900).arrive(answer);
        if to == 2 {
            builder.commit(1, 1, 4);
            builder.apply(1, 1);
        }
    }
}

fn replicate(builder: &mut TraceBuilder) {
    builder.after(9_000).client(1, "c1 put a=1");
    builder.client(1, "c1 put b=\"<x>\"");
    let both = "AppendEntries prev=1@4 [2@4 3@4] commit=1 round=1";
    let appends = [builder.send(1, 2, both), builder.send(1, 3, both)];
    builder.vanish(appends[0], "corrupted");
    builder.after(200).fault(&[1, 2], "cut n1 ↔ n2, both ways");
    builder.after(280).wrote(1, "2@4 3@4");
    builder.after(1_800).arrive(appends[1]);
    let early = builder.send(3, 1, "AppendEntriesResponse match=3 accepted=3 round=1");
    builder.after(150).process(3, ProcessState::Down, "power lost, 2 pending writes gone");
    let beats = [2, 3].map(|to| builder.send(1, to, "AppendEntries prev=3@4 [] commit=1 round=2"));
    builder.after(0).vanish(beats[0], "cut");
    builder.after(2_000).vanish(beats[1], "no process");
    builder.after(5_000).process(3, ProcessState::Recovering, "");
    builder.after(700).process(3, ProcessState::Up, "");
    builder.after(900).process(2, ProcessState::Paused, "");
    builder.after(4_000).arrive(early);
    builder.commit(1, 3, 4);
}

/// A long run of five nodes: rounds of replication with heartbeats, and every kind of fault.
pub(crate) fn long() -> Report {
    let mut builder = TraceBuilder::new(5);
    builder.push(What::Part { text: "storm".into() });
    let (mut leader, mut term, mut index) = (1, 1, 0);
    take_over(&mut builder, leader, term);
    for round in 0..24_u64 {
        if round == 16 {
            builder.after(5_000).push(What::Part { text: "liveness: core n1 n2 n4".into() });
        }
        inject_fault(&mut builder, round, leader);
        if round % 9 == 8 {
            (leader, term) = (leader % 5 + 1, term + 1);
            take_over(&mut builder, leader, term);
        }
        index += 1;
        replicate_round(&mut builder, leader, (index, term), round);
        beat(&mut builder, leader, (index, term));
    }
    let statement = "every request was expected to end within 50 election timeouts in the core of \
                     n1, n2 and n4, but c7 put k3=\"a & b\" at n2 has been open for 14.2 s, \
                     and no node of the core has led for longer than 120 ms";
    builder.after(90).push(What::Failure { node: Some(node(2)), text: statement.into() });
    let mut report = builder.report(statement);
    report.oracle = "progress".into();
    report
}

fn others(leader: u64) -> impl Iterator<Item = u64> {
    (1..=5).filter(move |id| *id != leader)
}

fn take_over(builder: &mut TraceBuilder, leader: u64, term: u64) {
    builder.after(180_000).role(leader, term, RoleName::Candidate, None);
    builder.after(300).wrote(leader, &format!("term={term} vote=n{leader}"));
    let asks: Vec<u64> =
        others(leader).map(|to| builder.send(leader, to, "RequestVote last=7@1")).collect();
    for (to, ask) in others(leader).zip(asks) {
        builder.after(800).arrive(ask);
        builder.role(to, term, RoleName::Follower, None);
        builder.after(150).wrote(to, &format!("term={term} vote=n{leader}"));
        let grant = builder.send(to, leader, "RequestVoteResponse granted");
        builder.after(700).arrive(grant);
        if to == leader % 5 + 1 {
            builder.role(leader, term, RoleName::Leader, Some(leader));
        }
    }
}

fn inject_fault(builder: &mut TraceBuilder, round: u64, leader: u64) {
    let victim = leader % 5 + 1;
    match round % 7 {
        1 => builder.after(10).fault(&[victim, leader], "one-way cut"),
        2 => builder.after(10).process(victim, ProcessState::Down, "crash"),
        3 => {
            builder.after(10).process(victim, ProcessState::Recovering, "log and snapshot");
            builder.after(900).process(victim, ProcessState::Up, "");
        }
        4 => builder.after(10).process(leader, ProcessState::Paused, "60 ms"),
        5 => {
            builder.after(60_000).process(leader, ProcessState::Up, "resumed");
            builder
                .after(10)
                .fault(&[], "latency of all links becomes heavy-tailed, 2 ms to 900 ms");
        }
        _ => {}
    }
}

fn replicate_round(builder: &mut TraceBuilder, leader: u64, (index, term): (u64, u64), round: u64) {
    builder.after(3_000).client(leader, &format!("c{} put k{index}={round}", round % 8));
    let fields = format!(
        "AppendEntries prev={}@{term} [{index}@{term}] commit={} round={round}",
        index - 1,
        index - 1
    );
    let appends: Vec<u64> = others(leader).map(|to| builder.send(leader, to, &fields)).collect();
    builder.after(200).wrote(leader, &format!("{index}@{term}"));
    for (to, append) in others(leader).zip(appends) {
        if (to + round).is_multiple_of(6) {
            builder.vanish(append, "lost");
            continue;
        }
        builder.after(1_100).arrive(append);
        builder.after(240).wrote(to, &format!("{index}@{term}"));
        let fields = format!("AppendEntriesResponse match={index} accepted={index} round={round}");
        let answer = builder.send(to, leader, &fields);
        if (to + round).is_multiple_of(5) {
            // This response never arrives, so it is still under way at the end.
            continue;
        }
        builder.after(900).arrive(answer);
        if to == leader % 5 + 1 {
            builder.commit(leader, index, term);
            builder.apply(leader, index);
        }
    }
}

fn beat(builder: &mut TraceBuilder, leader: u64, (index, term): (u64, u64)) {
    let fields = format!("AppendEntries prev={index}@{term} [] commit={index} round=9");
    builder.after(50_000);
    let beats: Vec<u64> = others(leader).map(|to| builder.send(leader, to, &fields)).collect();
    for (to, beat) in others(leader).zip(beats) {
        builder.after(300).arrive(beat);
        if to == 3 {
            builder.commit(to, index, term);
        }
        let answer = builder.send(to, leader, "HeartbeatResponse beat");
        builder.after(300).arrive(answer);
    }
}
