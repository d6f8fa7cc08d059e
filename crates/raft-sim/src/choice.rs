//! The stream of choices, from which the simulator takes every random number.
//!
//! A simulation gets everything that it does not compute from `choose(site, domain)`. This one
//! mechanism gives seeds, replay, shrinking, fuzzing and the exhaustive enumeration of small runs.
//!
//! * Zero is the mildest value at every site: no fault, no delay, the first of several.
//! * A draw is named by its site and by how many were drawn there before, so a new draw at one site
//!   does not shift the others.
//! * A recording keeps only the values other than zero, and a replay takes zero for all others.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

macro_rules! sites {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// The places of the simulator that make random choices.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Site { $($(#[$doc])* $name,)* }

        impl Site {
            /// All sites, in order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name in reports.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

sites! {
    /// The properties of a run, chosen once per seed: features, kinds of faults and their strength.
    Swarm = "swarm",
    /// The order of events at the same time.
    Tie = "tie",
    /// Random numbers for a node: seeds, salts and incarnations.
    Entropy = "entropy",
    /// The time at which a node processes its outputs after an event.
    Pump = "pump",
    /// How long a message takes.
    Delay = "network.delay",
    /// Whether a message is lost.
    Loss = "network.loss",
    /// Whether a message arrives twice.
    Double = "network.double",
    /// Whether a message is kept, to be sent again much later.
    Keep = "network.keep",
    /// Whether bytes of a message are damaged, and which.
    Corrupt = "network.corrupt",
    /// How long a sync takes.
    SyncTime = "disk.sync-time",
    /// How much of a read or write is carried out.
    Short = "disk.short",
    /// What a power loss leaves of what was not synced.
    PowerLoss = "disk.power-loss",
    /// What a failed sync leaves.
    FailedSync = "disk.failed-sync",
    /// The place of damage.
    Damage = "disk.damage",
    /// How long the state machine takes.
    ApplyTime = "apply.time",
    /// Whether a state machine is replaced by its own snapshot.
    RoundTrip = "apply.round-trip",
    /// What a client does next, and where.
    Client = "client",
    /// Requests of a workload.
    Workload = "workload",
    /// The next fault, its target and its time.
    Nemesis = "nemesis",
    /// The nodes that keep running in liveness mode, and how the others freeze.
    Core = "core",
    /// Choices made by the test itself.
    User = "user",
    /// Joining nodes, preferred leaders, and the consistency of reads.
    Members = "members",
    /// What an operator does, when and where.
    Operator = "operator",
    /// When snapshots are taken, and how they are transferred.
    Snapshot = "snapshot",
    /// Whether clients have sessions, how many fit, and when a command is sent again.
    Session = "session",
}

/// A random choice other than zero, the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Choice {
    /// The place that made the choice.
    pub site: Site,
    /// Number of earlier choices at this place.
    pub number: u64,
    /// The number that was drawn.
    pub value: u64,
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} #{} = {}", self.site.name(), self.number, self.value)
    }
}

/// The source of all random choices of a run. Clones share it, so that the disks of a simulation
/// use the same source.
#[derive(Clone, Debug)]
pub struct Choices(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    source: Source,
    drawn: Vec<u64>,
    recorded: Option<Vec<Choice>>,
}

#[derive(Debug)]
enum Source {
    /// A key for each site: the n-th value there is a function of seed, site and n.
    Random(Vec<u64>),
    Replay(BTreeMap<(Site, u64), u64>),
    Bytes {
        bytes: Vec<u8>,
        at: usize,
    },
    Exhaustive(Odometer),
}

/// All sequences of choices up to a length, one run after the other.
#[derive(Clone, Debug, Default)]
struct Odometer {
    /// Value and domain of each choice so far.
    path: Vec<(u64, u64)>,
    at: usize,
    depth_max: usize,
}

impl Choices {
    /// Creates choices from a seed.
    pub fn random(seed: u64) -> Self {
        let key = |site: usize| mix(seed ^ mix(0x5173_u64.wrapping_add(site as u64)));
        Self::new(Source::Random((0..Site::ALL.len()).map(key).collect()))
    }

    /// Repeats the choices of an earlier run. All others are zero, the mildest.
    pub fn replay(choices: &[Choice]) -> Self {
        let kept = choices.iter().map(|choice| ((choice.site, choice.number), choice.value));
        Self::new(Source::Replay(kept.collect()))
    }

    /// Takes the choices from the bytes of a fuzzer. After the last byte, all are zero, the
    /// mildest.
    pub fn bytes(bytes: Vec<u8>) -> Self {
        Self::new(Source::Bytes { bytes, at: 0 })
    }

    /// Creates the first sequence of an exhaustive enumeration, in which every choice is zero.
    /// [`advance`](Self::advance) gives the next. Choices beyond the first `depth_max` stay zero.
    pub fn exhaustive(depth_max: usize) -> Self {
        Self::new(Source::Exhaustive(Odometer { depth_max, ..Odometer::default() }))
    }

    fn new(source: Source) -> Self {
        let drawn = vec![0; Site::ALL.len()];
        Self(Arc::new(Mutex::new(Inner { source, drawn, recorded: None })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        // After a panic the stream is only read, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records all choices other than zero from now on.
    #[must_use]
    pub fn recording(self) -> Self {
        self.inner().recorded.get_or_insert_default();
        self
    }

    /// The recorded choices.
    pub fn recorded(&self) -> Vec<Choice> {
        self.inner().recorded.clone().unwrap_or_default()
    }

    /// The number of choices so far.
    pub fn count(&self) -> u64 {
        self.inner().drawn.iter().sum()
    }

    /// The next sequence of an exhaustive enumeration; `None` after the last.
    pub fn advance(&self) -> Option<Self> {
        let inner = self.inner();
        let Source::Exhaustive(odometer) = &inner.source else { return None };
        let mut next = odometer.clone();
        next.at = 0;
        while let Some((value, domain)) = next.path.pop() {
            if value + 1 < domain {
                next.path.push((value + 1, domain));
                return Some(Self::new(Source::Exhaustive(next)));
            }
        }
        None
    }

    /// A value below `domain`; zero if there is nothing to choose.
    pub fn choose(&self, site: Site, domain: u64) -> u64 {
        self.inner().draw(site, domain, |random| scale(random, domain))
    }

    /// Returns `true` with this probability, in a million.
    pub fn chance(&self, site: Site, per_million: u64) -> bool {
        if per_million == 0 {
            return false;
        }
        self.inner().draw(site, 2, |random| u64::from(scale(random, MILLION) < per_million)) == 1
    }

    /// A value from `low` up to, but not including, `high`; the mildest is `low`.
    pub fn between(&self, site: Site, low: u64, high: u64) -> u64 {
        low + self.choose(site, high.saturating_sub(low))
    }

    /// Chooses a value from `low` up to `high` on a logarithmic scale: as often between 1 and 2 as
    /// between 512 and 1024.
    pub fn spread(&self, site: Site, low: u64, high: u64) -> u64 {
        let low = low.max(1);
        let doublings = 64 - (high / low).max(1).leading_zeros();
        let from = low << self.choose(site, doublings.into());
        self.between(site, from, (2 * from).min(high.max(from + 1)))
    }

    /// Chooses an item. The mildest choice is the first.
    ///
    /// # Panics
    ///
    /// If there is nothing to pick from.
    pub fn pick<'a, T>(&self, site: Site, things: &'a [T]) -> &'a T {
        let at = self.choose(site, things.len() as u64);
        &things[usize::try_from(at).expect("an index into a slice")]
    }
}

impl Inner {
    fn draw(&mut self, site: Site, domain: u64, from_random: impl Fn(u64) -> u64) -> u64 {
        let number = self.drawn[site as usize];
        self.drawn[site as usize] += 1;
        if domain < 2 {
            return 0;
        }
        let value = match &mut self.source {
            Source::Random(keys) => {
                from_random(mix(keys[site as usize].wrapping_add(number.wrapping_mul(GOLDEN))))
            }
            Source::Replay(kept) => kept.get(&(site, number)).copied().unwrap_or(0).min(domain - 1),
            Source::Bytes { bytes, at } => take_bytes(bytes, at, domain),
            Source::Exhaustive(odometer) => odometer.next(domain),
        };
        if value != 0
            && let Some(recorded) = &mut self.recorded
        {
            recorded.push(Choice { site, number, value });
        }
        value
    }
}

impl Odometer {
    fn next(&mut self, domain: u64) -> u64 {
        let at = self.at;
        self.at += 1;
        match self.path.get(at) {
            Some((value, _)) => *value,
            None if at >= self.depth_max => 0,
            None => {
                self.path.push((0, domain));
                0
            }
        }
    }
}

/// Takes a value from as many bytes as the domain needs, little-endian.
fn take_bytes(bytes: &[u8], at: &mut usize, domain: u64) -> u64 {
    let width = usize::try_from((64 - (domain - 1).leading_zeros()).div_ceil(8)).unwrap_or(8);
    let mut value = [0; 8];
    for (to, from) in value.iter_mut().zip(bytes.iter().skip(*at).take(width)) {
        *to = *from;
    }
    *at += width;
    u64::from_le_bytes(value) % domain
}

const MILLION: u64 = 1_000_000;

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The finalizer of `SplitMix64`: every bit of the result depends on every bit of the argument.
pub(crate) const fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(GOLDEN);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Scales 64 random bits to a value below `domain`.
fn scale(random: u64, domain: u64) -> u64 {
    let wide = u128::from(random) * u128::from(domain);
    u64::try_from(wide >> 64).expect("the high half of a product fits")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(choices: &Choices) -> Vec<u64> {
        let sites = [Site::Swarm, Site::Loss, Site::Swarm, Site::Client];
        sites.iter().map(|site| choices.choose(*site, 1000)).collect()
    }

    /// A recording replayed gives the same values, at sites where more is drawn, too.
    #[test]
    fn what_was_recorded_can_be_replayed() {
        let first = Choices::random(7).recording();
        let values = some(&first);
        assert_eq!(some(&Choices::random(7)), values, "same seed, same values");
        assert_ne!(some(&Choices::random(8)), values, "another seed, others");
        let replay = Choices::replay(&first.recorded());
        assert_eq!(replay.choose(Site::Delay, 1000), 0, "nothing was drawn there");
        assert_eq!(some(&replay), values);
        assert_eq!(replay.choose(Site::Swarm, 1000), 0, "nothing more was drawn there");
    }

    /// An extra draw at one site does not shift the others.
    #[test]
    fn sites_do_not_shift_each_other() {
        let (a, b) = (Choices::random(3), Choices::random(3));
        b.choose(Site::Tie, 1 << 40);
        assert_eq!(some(&a), some(&b));
    }

    /// Enumeration meets every sequence once, also where later domains depend on earlier values.
    #[test]
    fn enumeration_meets_every_sequence_once() {
        let mut seen = Vec::new();
        let mut next = Some(Choices::exhaustive(10));
        while let Some(choices) = next {
            let first = choices.choose(Site::User, 3);
            let then = choices.choose(Site::User, first + 1);
            seen.push((first, then));
            next = choices.advance();
        }
        assert_eq!(seen, [(0, 0), (1, 0), (1, 1), (2, 0), (2, 1), (2, 2)]);
    }

    /// After the last byte of a fuzzer all choices are zero, and no value leaves its domain.
    #[test]
    fn bytes_run_out_mildly() {
        let choices = Choices::bytes(vec![5, 255, 255]);
        let drawn: Vec<u64> = [4, 300, 300].map(|d| choices.choose(Site::User, d)).into();
        assert_eq!(drawn, [1, 65535 % 300, 0]);
    }

    /// Values stay inside their bounds, and all magnitudes are equally frequent.
    #[test]
    fn a_spread_meets_every_magnitude() {
        let choices = Choices::random(1);
        let drawn: Vec<u64> = (0..4000).map(|_| choices.spread(Site::User, 1, 1 << 16)).collect();
        assert!(drawn.iter().all(|value| (1..=1 << 16).contains(value)));
        let small = drawn.iter().filter(|value| **value < 256).count();
        assert!((1500..2500).contains(&small), "{small} of 4000 are below 256");
    }
}
