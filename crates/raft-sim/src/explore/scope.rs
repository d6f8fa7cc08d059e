//! The scopes of the search: where it begins, and how often each kind of event may happen.
//!
//! Within a scope, messages and writes take any time: each link delivers in order, each disk writes
//! in order, and everything else interleaves freely. A message that is never delivered is as good
//! as lost, so every partition is among the schedules.

use std::fmt;
use std::ops::{Index, IndexMut};

use super::action::Action::{self, At, Deliver, Hold, Settle, SettleWithout};
use super::action::Event::{self, Change, Persist, Propose, Tick, Wipe};
use super::action::Request::{AddLearner, Readmit, Remove};
use crate::script::Settings;

/// A set of schedules.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    /// The name by which the command line selects it.
    pub(crate) name: &'static str,
    /// Whether it is small enough for CI.
    pub(crate) is_small: bool,
    /// The first state, in words.
    begins: &'static str,
    /// The settings of the command `cluster`.
    pub(super) cluster: String,
    /// The actions that lead to the first state.
    pub(super) start: Vec<Action>,
    pub(super) budget: Budget,
}

/// The kinds of events that a scope limits.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Timeouts,
    Heartbeats,
    Commands,
    Reads,
    Changes,
    Transfers,
    Crashes,
    Wipes,
    SetBacks,
    Losses,
    Duplicates,
    Overtakings,
}

/// The names of the kinds, in their order.
const KINDS: [&str; 12] = [
    "timeouts",
    "heartbeats",
    "commands",
    "reads",
    "changes",
    "transfers",
    "crashes",
    "wipes",
    "set-backs",
    "losses",
    "duplicates",
    "overtakings",
];

/// A number of events of each kind.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Budget([u8; KINDS.len()]);

/// The largest limit of one kind. A search with far fewer events already never ends.
const LIMIT_MAX: u8 = 50;

/// A first state: its description, and the actions that lead to it.
type Start = (&'static str, Vec<Action>);

fn after((_, before): &Start, begins: &'static str, actions: &[Action]) -> Start {
    (begins, [before, actions].concat())
}

impl Scope {
    /// All scopes.
    #[expect(clippy::too_many_lines, reason = "it is a table")]
    pub(crate) fn all() -> Vec<Self> {
        let blank: Start = ("all disks are empty", Vec::new());
        let asked = [At(1, Tick), At(2, Tick), At(3, Tick), Settle];
        let founded = after(&blank, "all initial members have agreed to bootstrap", &asked);
        let led = after(&founded, "n1 is the leader", &[At(1, Tick), Settle]);
        // n1 sends its report, a request for that of n3, and its pre-vote; n3 answers the last two.
        let campaign = [&[At(1, Tick)][..], &[Deliver((1, 3)); 3], &[Deliver((3, 1)); 2]].concat();
        let vote =
            [At(1, Persist), Deliver((1, 3)), At(3, Persist), Hold((3, 1)), SettleWithout(1)];
        let second = [At(2, Tick), SettleWithout(1), At(2, Tick), SettleWithout(1)];
        let overtaken = after(
            &founded,
            "a vote for n1 is still in flight, and n2 has bootstrapped the group",
            &[&campaign[..], &vote, &second, &[At(2, Propose), SettleWithout(1)]].concat(),
        );
        let rivals = after(&founded, "n1 and n2 start elections", &[At(1, Tick), At(2, Tick)]);
        let images = [At(1, Event::Copy), At(2, Event::Copy), At(3, Event::Copy)];
        let write = [At(1, Propose), SettleWithout(3)];
        let lagging = after(&led, "n1 is the leader, and n3 has missed a write", &write);
        let copied = after(
            &led,
            "n1 is the leader, and n3 has missed a write made after all disks were copied",
            &[&images[..], &write].concat(),
        );
        let deposed = after(
            &led,
            "n1 has an unreplicated entry and doesn't know that n2 is now the leader",
            &[At(1, Propose), SettleWithout(1), At(2, Tick), SettleWithout(1)],
        );
        let learner = after(
            &led,
            "n1 is the leader, and n4 is a learner",
            &[At(1, Change(AddLearner, 4)), Settle],
        );
        let readmitted = after(
            &led,
            "n3 has lost its disk, and n1 has started to readmit n3",
            &[At(3, Wipe), At(3, Persist), At(1, Change(Readmit, 3))],
        );
        let unheard = |request| [At(1, Change(request, 3)), SettleWithout(3)];
        let returned = after(
            &led,
            "n1 has removed n3 and added it again, and n3 has missed both changes",
            &[unheard(Remove), unheard(AddLearner)].concat(),
        );
        let beats = |count, settle| [At(1, Tick), settle].repeat(count);
        let healed = [&asked.repeat(8)[..], &beats(2, Settle), &[At(3, Wipe)]].concat();
        let silent = after(
            &blank,
            "n3 has lost its disk, and the leader is about to check whether n3 has a new disk",
            &[healed, beats(6, SettleWithout(3))].concat(),
        );
        let scope = |name, (begins, start): &Start, settings: &str| {
            let cluster = "nodes=3 joining=1 jitter=off founding=unanimous".to_owned();
            let (start, budget) = (start.clone(), Budget::default());
            let mut scope = Self { name, is_small: true, begins, cluster, start, budget };
            for setting in settings.split(' ') {
                scope.set(setting).expect("the settings of these scopes are right");
            }
            scope
        };
        let large =
            |name, start, settings| Self { is_small: false, ..scope(name, start, settings) };
        vec![
            scope("founding", &blank, "timeouts=2"),
            scope("first-election", &founded, "timeouts=1 crashes=1 pre-vote=off"),
            scope("election", &lagging, "timeouts=1 crashes=1"),
            scope("two-candidates", &rivals, "pre-vote=off"),
            scope("election-and-read", &lagging, "timeouts=1 reads=1"),
            scope("transfer", &led, "transfers=1 crashes=1"),
            scope("replication", &led, "commands=2"),
            scope("network", &led, "commands=1 duplicates=1 overtakings=1 losses=1"),
            scope("reads", &led, "reads=2 heartbeats=1"),
            scope("two-leaders", &deposed, "heartbeats=1 reads=1 losses=1"),
            scope("membership", &learner, "changes=1 crashes=1"),
            scope("wipes", &lagging, "wipes=2 timeouts=1"),
            scope("return", &returned, "heartbeats=1 timeouts=1"),
            scope("readmission", &readmitted, "crashes=1"),
            scope("healing", &silent, "heal=1 heartbeats=1"),
            scope("older-disks", &copied, "set-backs=1 timeouts=1"),
            large("wiped-founder", &blank, "timeouts=2 wipes=1"),
            large("late-founder", &overtaken, "wipes=1 timeouts=1"),
            large("two-lost-disks", &copied, "set-backs=1 wipes=1 timeouts=1"),
            large("membership-and-wipe", &learner, "changes=1 crashes=1 wipes=1"),
        ]
    }

    /// Changes a limit, as in `crashes=2`, or a setting of the cluster, as in `pre-vote=off`.
    ///
    /// # Errors
    ///
    /// The text says what is wrong with the setting, and lists the limits.
    pub(crate) fn set(&mut self, setting: &str) -> Result<(), String> {
        let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
        if let Some(kind) = KINDS.iter().position(|kind| *kind == name) {
            let limit = value.parse().ok().filter(|limit| *limit <= LIMIT_MAX);
            let wrong = || format!("{setting}: expected a number up to {LIMIT_MAX}");
            self.budget.0[kind] = limit.ok_or_else(wrong)?;
        } else if SETTINGS.contains(&setting) {
            self.cluster = format!("{} {setting}", self.cluster);
        } else {
            let (kinds, settings) = (KINDS.join(", "), SETTINGS.join(", "));
            return Err(format!("{setting}: expected a limit ({kinds}) or a setting ({settings})"));
        }
        Ok(())
    }

    pub(super) fn settings(&self) -> Settings {
        let pairs = self.cluster.split(' ').filter_map(|word| word.split_once('='));
        let pairs: Vec<_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        Settings::parse(&pairs).expect("scripts know these settings")
    }
}

/// The settings of scripts that a scope can have. With `message=1` an append has one entry. With
/// `founding=off` and `record=off` nodes take a wiped disk for the old one, as in the Raft paper.
/// With `heal=1` the leader readmits a disk at the second heartbeat without contact.
const SETTINGS: [&str; 6] =
    ["heal=1", "pre-vote=off", "forwarding=off", "founding=off", "message=1", "record=off"];

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; then events in any order", self.name, self.begins)?;
        for (kind, limit) in KINDS.iter().zip(self.budget.0).filter(|(_, limit)| *limit > 0) {
            write!(f, ", {kind}={limit}")?;
        }
        write!(f, "; cluster {}", self.cluster)
    }
}

impl Budget {
    pub(super) fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|kind| self.0[kind] + other.0[kind]))
    }
}

impl Index<Kind> for Budget {
    type Output = u8;

    fn index(&self, kind: Kind) -> &u8 {
        &self.0[kind as usize]
    }
}

impl IndexMut<Kind> for Budget {
    fn index_mut(&mut self, kind: Kind) -> &mut u8 {
        &mut self.0[kind as usize]
    }
}
