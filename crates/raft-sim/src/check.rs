//! The public entry points: simulate a state machine with a workload, and report failures.

use std::env;
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use raft_core::StateMachine;

use crate::checked_state_machine::{Invariant, StateMachineChecks};
use crate::choice::Choices;
use crate::coverage::Fault;
use crate::faults::parameters::Fixed;
use crate::html;
use crate::journal::Application;
use crate::model::Model;
use crate::oracle::Failure;
use crate::report::Report;
use crate::runner::{self, Summary};
use crate::simulation::regions::NODES;
use crate::simulation::splits::Splitting;
use crate::simulation::{HistoryChecker, Search, Setup, Simulation};
use crate::trace::{Trace, TraceEvent, What};
use crate::workload::Workload;

/// Default number of events with faults in a run.
pub const EVENTS: u64 = 10_000;

/// More groups than this make a run slow and show nothing new.
const GROUPS_MAX: usize = 64;

/// The seeds to run, and the report of a failing one.
#[derive(Clone, Debug)]
pub struct Config {
    /// The first seed. Default 0.
    pub start: u64,
    /// Number of seeds. Default 100: about two seconds on a core.
    pub seeds: u64,
    /// Number of threads. Default: one per CPU.
    pub threads: usize,
    /// Path of the HTML page that shows a failing seed. Default: none.
    pub html: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self { start: 0, seeds: 100, threads, html: None }
    }
}

impl Config {
    /// The default, changed by the environment: `RAFT_SIM_SEEDS` (how many), `RAFT_SIM_START` (the
    /// first), `RAFT_SIM_SEED` (this one alone) and `RAFT_SIM_HTML` (where the picture goes).
    ///
    /// # Panics
    ///
    /// If a value is not a number: a typing error must not pass for a passing test.
    pub fn from_env() -> Self {
        Self::from_env_or(Self::default().seeds)
    }

    /// This many seeds, and defaults for the rest; the environment overrides them as for
    /// [`from_env`](Self::from_env). A test limits its duration with this.
    ///
    /// # Panics
    ///
    /// As [`from_env`](Self::from_env).
    pub fn from_env_or(seeds: u64) -> Self {
        let number = |name: &str| {
            let text = env::var(name).ok()?;
            let parsed = text.parse::<u64>();
            Some(parsed.unwrap_or_else(|_| panic!("{name}={text}: a number is expected")))
        };
        let mut config = Self { seeds, ..Self::default() };
        config.seeds = number("RAFT_SIM_SEEDS").unwrap_or(config.seeds);
        config.start = number("RAFT_SIM_START").unwrap_or(config.start);
        if let Some(seed) = number("RAFT_SIM_SEED") {
            (config.start, config.seeds) = (seed, 1);
        }
        config.html = env::var_os("RAFT_SIM_HTML").map(PathBuf::from);
        config
    }
}

/// What is simulated: a state machine, the requests of its clients, and additional checks.
pub struct Plan<M> {
    pub(crate) checks: StateMachineChecks<M>,
    workload: Arc<dyn Workload>,
    history_checker: Option<Arc<dyn HistoryChecker>>,
    fixed: Fixed,
    events: u64,
    groups: Option<usize>,
    splitting: Option<Splitting>,
    past_ppm: u64,
    database_ppm: u64,
}

impl<M> fmt::Debug for Plan<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").field("fixed", &self.fixed).finish_non_exhaustive()
    }
}

impl<M: StateMachine> Plan<M> {
    /// State machines made by `make`, and what clients ask of them.
    ///
    /// Always checked are: every safety property of the protocol, durability, answers that are
    /// linearizable in the order of the log (a second state machine replays it), snapshots that
    /// restore to the same state over any content, equal states at equal indexes whatever the
    /// batches, and progress once enough nodes are healthy.
    ///
    /// States are compared by [`StateMachine::digest`]. Without one, diverging replicas show as
    /// soon as they answer a client differently. A state machine that is wrong on every node alike
    /// shows only by an [`invariant`](Self::invariant) or a [`model`](Self::model).
    ///
    /// For a state machine whose types are known, use [`typed`](Self::typed).
    pub fn new(
        make: impl Fn() -> M + Send + Sync + 'static,
        workload: impl Workload + 'static,
    ) -> Self {
        Self::with_checks(StateMachineChecks::new(make), workload)
    }

    pub(crate) fn with_checks(
        checks: StateMachineChecks<M>,
        workload: impl Workload + 'static,
    ) -> Self {
        Self {
            checks,
            workload: Arc::new(workload),
            history_checker: None,
            fixed: Fixed::default(),
            events: EVENTS,
            groups: None,
            splitting: None,
            past_ppm: 0,
            database_ppm: 0,
        }
    }

    /// Adds an invariant that is checked on every state machine after every command.
    #[must_use]
    pub fn invariant(
        mut self,
        name: &str,
        holds: impl Fn(&M) -> bool + Send + Sync + 'static,
    ) -> Self {
        let invariant = Invariant { name: name.to_owned(), holds: Arc::new(holds) };
        self.checks.invariants.push(invariant);
        self
    }

    /// Adds a sequential model. Histories are then also checked by a linearizability search that
    /// does not use the log.
    #[must_use]
    pub fn model(mut self, model: impl Model + 'static) -> Self {
        self.history_checker = Some(Arc::new(Search(model)));
        self
    }

    /// Sets the number of nodes, instead of one to seven.
    #[must_use]
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.fixed.nodes = nodes;
        self
    }

    /// Sets the number of groups that share the machines, each with its own state machines and
    /// clients. Otherwise a third of the seeds have two to four.
    #[must_use]
    pub fn groups(mut self, groups: u64) -> Self {
        self.groups = Some(usize::try_from(groups).unwrap_or(usize::MAX).clamp(1, GROUPS_MAX));
        self
    }

    /// Splits groups up to twice in each run, while replicas move and all faults go on. There is
    /// one group at first, unless [`groups`](Self::groups) says otherwise.
    ///
    /// `at` draws the place of a split. Clients send every key to every group, and `is_elsewhere`
    /// says whether an answer means that another group has the key. Exactly one of the two groups
    /// has to serve each command, with the answer that the group would have given without the
    /// split. Models see only what was served, and need not know of splits.
    #[must_use]
    pub fn splits(
        mut self,
        at: impl Fn(&Choices) -> Bytes + Send + Sync + 'static,
        is_elsewhere: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.splitting = Some(Splitting { at: Arc::new(at), is_elsewhere: Arc::new(is_elsewhere) });
        self
    }

    /// Uses five nodes in three regions, without faults: one leader has to be elected, to stay and
    /// to commit. Links are slower in one direction than in the other, and in half of the runs two
    /// regions reach only the third.
    #[must_use]
    pub fn regions(mut self) -> Self {
        let faults = Some(Vec::new());
        let (nodes, without_operator) = (NODES, true);
        self.fixed = Fixed { is_regional: true, nodes, without_operator, faults, ..self.fixed };
        self
    }

    /// Sets the number of clients, instead of one to eight.
    #[must_use]
    pub fn clients(mut self, clients: u64) -> Self {
        self.fixed.clients = clients;
        self
    }

    /// Disables client sessions. Otherwise some clients use them, and their answers are part of the
    /// replicated state.
    #[must_use]
    pub fn without_sessions(mut self) -> Self {
        self.fixed.without_sessions = true;
        self
    }

    /// Uses only these kinds of faults, in every run, instead of a random selection.
    #[must_use]
    pub fn faults(mut self, faults: &[Fault]) -> Self {
        self.fixed.faults = Some(faults.to_vec());
        self
    }

    /// Sets the number of events before all faults end and the cluster has to recover.
    #[must_use]
    pub fn events(mut self, events: u64) -> Self {
        self.events = events;
        self
    }

    /// Gives this share of the runs, in a million, a past and incidents in the place of a storm.
    /// They have one group with the settings of `raftd`, whatever else the plan says.
    #[doc(hidden)]
    #[must_use]
    pub fn pasts(mut self, ppm: u64) -> Self {
        self.past_ppm = ppm;
        self
    }

    /// Treats the state machines as databases: their data outlives a crash, loses commits, and is
    /// wiped, set back or exchanged for that of another history, apart from the log. `make` has to
    /// give an empty one at each call.
    #[must_use]
    pub fn databases(self) -> Self {
        self.databases_in(1_000_000)
    }

    /// As [`databases`](Self::databases), for this share of the runs, in a million.
    pub(crate) const fn databases_in(mut self, ppm: u64) -> Self {
        self.database_ppm = ppm;
        self
    }

    pub(crate) fn setup(&self) -> Setup {
        Setup {
            state_machines: Arc::new(Arc::new(self.checks.clone())),
            workload: Arc::clone(&self.workload),
            history_checker: self.history_checker.clone(),
            fixed: self.fixed.clone(),
            events: self.events,
            groups: self.groups,
            splitting: self.splitting.clone(),
            past_ppm: self.past_ppm,
            database_ppm: self.database_ppm,
        }
    }
}

/// Runs seeds, each twice, on as many threads as the configuration has. `progress` receives the
/// results so far.
pub fn run<M: StateMachine>(
    config: &Config,
    plan: &Plan<M>,
    progress: &(dyn Fn(&Summary) + Sync),
) -> Summary {
    runner::run_many(&plan.setup(), config, progress)
}

/// Runs seeds one after the other, each once, until one fails or `should_continue` returns `false`.
/// The summary has all runs, and at most one failure: that of the lowest seed.
pub fn find_failure<M: StateMachine>(
    config: &Config,
    plan: &Plan<M>,
    should_continue: &(dyn Fn(&Summary) -> bool + Sync),
) -> Summary {
    runner::find_failure(&plan.setup(), config, should_continue)
}

/// The earlier name of [`find_failure`].
#[deprecated(note = "use `find_failure`")]
pub fn hunt<M: StateMachine>(
    config: &Config,
    plan: &Plan<M>,
    should_continue: &(dyn Fn(&Summary) -> bool + Sync),
) -> Summary {
    find_failure(config, plan, should_continue)
}

/// Runs one simulation with the given choices: a recording, the bytes of a fuzzer, or a sequence of
/// an enumeration. Returns `None` if all checks pass.
pub fn play<M: StateMachine>(plan: &Plan<M>, choices: &Choices) -> Option<Failure> {
    runner::play(&plan.setup(), choices).failure
}

/// Runs a seed again and reports its events: for a failing one after its choices were shrunk, for
/// any other as it is.
pub fn replay<M: StateMachine>(plan: &Plan<M>, seed: u64, command: &str) -> Report {
    runner::report(&plan.setup(), seed, &Choices::random(seed), command).0
}

/// Runs seeds, each twice, and panics with a report of the first that fails. Returns the summary of
/// those that pass.
///
/// ```
/// use raft_core::InMemoryStateMachine;
/// use raft_sim::model::MapModel;
/// use raft_sim::{Config, Plan, Registers, check};
///
/// let plan = Plan::new(InMemoryStateMachine::new, Registers::default()).model(MapModel);
/// let summary = check(&Config::from_env_or(3), &plan);
/// assert!(summary.to_string().starts_with("3 seeds pass: "));
/// ```
///
/// # Panics
///
/// If a seed fails. The text has the expected and the actual values, the last events, and the
/// command that runs this seed alone.
#[track_caller]
pub fn check<M: StateMachine>(config: &Config, plan: &Plan<M>) -> Summary {
    let summary = run(config, plan, &|_| {});
    if let Some(text) = describe_failure(config, plan, &summary) {
        panic!("{text}");
    }
    summary
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failing = self.failures.len();
        match (failing, self.nondeterministic.len()) {
            (0, 0) => write!(f, "{} seeds pass", self.seeds)?,
            (_, 0) => write!(f, "{failing} of {} seeds fail", self.seeds)?,
            (_, two) => {
                write!(
                    f,
                    "of {} seeds {two} are not deterministic and {failing} fail",
                    self.seeds
                )?;
            }
        }
        let Self { events, committed, simulated_ns, .. } = self;
        let seconds = simulated_ns / 1_000_000_000;
        write!(f, ": {events} events, {committed} entries committed, {seconds} s of virtual time")
    }
}

/// The text of the report on the first seed that is not deterministic, or else on the first that
/// fails.
fn describe_failure<M: StateMachine>(
    config: &Config,
    plan: &Plan<M>,
    summary: &Summary,
) -> Option<String> {
    let (mut report, application) = if let Some(seed) = summary.nondeterministic.first() {
        report_nondeterminism(plan, *seed, summary)
    } else {
        let (seed, _) = summary.failures.first()?;
        runner::report(&plan.setup(), *seed, &Choices::random(*seed), &command(*seed))
    };
    // The known bugs are those of this library, and would only mislead the author of a state
    // machine.
    report.known_bugs.clear();
    if let Some(path) = &config.html {
        fs::write(path, html::page_with(&report, &application))
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
    }
    Some(format!("{summary}\n\n{}", report.with(&application)))
}

/// The command that runs one seed alone: the current test, or else the current command line.
fn command(seed: u64) -> String {
    let command = match std::thread::current().name() {
        Some(name) if name != "main" => format!("cargo test {name}"),
        Some(_) | None => env::args().collect::<Vec<_>>().join(" "),
    };
    format!("RAFT_SIM_SEED={seed} {command}")
}

/// Reports a seed whose two runs differ, up to the first difference.
fn report_nondeterminism<M: StateMachine>(
    plan: &Plan<M>,
    seed: u64,
    summary: &Summary,
) -> (Report, Application) {
    let run = || {
        let mut simulation = Simulation::new(Choices::random(seed), plan.setup()).traced();
        runner::run(&mut simulation);
        let journal = simulation.group.state_machine_checker.journal().unwrap_or_default();
        (
            simulation.group.trace.take().unwrap_or_default(),
            simulation.parameters.describe(),
            journal,
        )
    };
    let ((first, parameters, journal), (mut second, _, other)) = (run(), run());
    let application = journal.compared(&other);
    let (events, others) = (&first.events, &mut second.events);
    let same = events.iter().zip(others.iter()).take_while(|(one, other)| one == other).count();
    let failure = summary.failures.iter().find(|(failing, _)| *failing == seed);
    let end = failure.map(|(_, failure)| format!("; one of them ended with {failure}"));
    let statement = format!(
        "seed {seed} had two different runs: something in it depends on time, on addresses, \
         on the order of a hash map, or on something outside of the state machine{}",
        end.unwrap_or_default()
    );
    let mut differing = others.split_off(others.len().min(same));
    differing.truncate(DIFFERENT_SHOWN);
    let here = differing.first().or_else(|| events.get(same)).or_else(|| events.last());
    let (at, step) = here.map_or((0, 0), |event| (event.at, event.step));
    let part = |text: &str| TraceEvent { at, step, what: What::Part { text: text.to_owned() } };
    let mut trace = Trace { nodes: first.nodes, events: events[..same].to_vec() };
    if events.len() == same && differing.is_empty() {
        trace.events.push(part("no event differs, only states do"));
    } else {
        trace.events.push(part("the first time"));
        trace.events.extend(events[same..].iter().take(DIFFERENT_SHOWN).cloned());
        trace.events.push(part("the second time"));
        trace.events.extend(differing);
    }
    let report = Report {
        seed,
        command: command(seed),
        mutant: None,
        oracle: "determinism".to_owned(),
        statement,
        at,
        step,
        world: parameters,
        choices: Vec::new(),
        choices_before: 0,
        trace,
        disks: Vec::new(),
        history: Vec::new(),
        known_bugs: Vec::new(),
    };
    (report, application)
}

/// Events reported of each of two runs from their first difference on.
const DIFFERENT_SHOWN: usize = 5;
