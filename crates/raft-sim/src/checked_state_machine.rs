//! State machines under examination: what a user brings, wrapped so that the world sees more.
//!
//! * Invariants are checked after every command.
//! * Now and then a machine is frozen into a snapshot, which is restored into a machine with other
//!   content; that one continues in its place. When this happens depends on the node, so replicas
//!   take different paths and must still be equal.
//!
//! Read next: `world.rs`.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::{
    EntryId, FatalError, Index, NodeId, SnapshotError, SnapshotMeta, SnapshotSource, StateMachine,
};
use raft_storage::Applier;

use crate::choice::mix;
use crate::journal::Journal;
use crate::texts::Texts;

/// A description and its predicate.
pub(crate) struct Invariant<M> {
    pub(crate) name: String,
    pub(crate) holds: Arc<dyn Fn(&M) -> bool + Send + Sync>,
}

/// A model that applies the committed commands of one world in their order.
pub(crate) trait Follower<M>: Send {
    /// Applies a command that `machine` has just applied.
    ///
    /// # Errors
    ///
    /// What the model expected instead of the answer or the state.
    fn follow(&mut self, command: &[u8], answer: &[u8], machine: &M) -> Result<(), String>;
}

/// Begins to follow a world.
pub(crate) type Follow<M> = Arc<dyn Fn() -> Box<dyn Follower<M>> + Send + Sync>;

/// How machines of one kind are made and examined.
pub(crate) struct Examination<M> {
    pub(crate) make: Arc<dyn Fn() -> M + Send + Sync>,
    pub(crate) invariants: Vec<Invariant<M>>,
    pub(crate) texts: Texts,
    /// The present state as text, if there is one.
    pub(crate) state_text: fn(&M) -> Option<String>,
    pub(crate) follow: Option<Follow<M>>,
}

impl<M: StateMachine> Examination<M> {
    /// Machines of bytes.
    pub(crate) fn new(make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        Self {
            make: Arc::new(make),
            invariants: Vec::new(),
            texts: Texts::BYTES,
            state_text: |machine: &M| Some(format!("digest {:x}", machine.digest()?)),
            follow: None,
        }
    }
}

impl<M> Clone for Invariant<M> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), holds: Arc::clone(&self.holds) }
    }
}

impl<M> Clone for Examination<M> {
    fn clone(&self) -> Self {
        Self {
            make: Arc::clone(&self.make),
            invariants: self.invariants.clone(),
            follow: self.follow.clone(),
            ..*self
        }
    }
}

impl<M> fmt::Debug for Examination<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let invariants = self.invariants.len();
        f.debug_struct("Examination").field("invariants", &invariants).finish_non_exhaustive()
    }
}

/// Makes machines for worlds that do not know their type.
pub(crate) trait Machines: Send + Sync {
    /// A machine as users make it.
    fn plain(&self) -> Box<dyn StateMachine>;

    /// How their bytes appear in reports.
    fn texts(&self) -> &Texts;

    /// Examines the machines of one world.
    fn examiner(&self) -> Box<dyn Examiner>;
}

/// Examines the machines of one world.
pub(crate) trait Examiner {
    /// A machine that is examined, and is what a snapshot holds if there is one. Every `period`
    /// commands on average it is replaced by its own snapshot.
    fn machine(
        &self,
        node: NodeId,
        period: u64,
        snapshot: Option<(&SnapshotMeta, &mut dyn SnapshotSource)>,
    ) -> Result<Applier, FatalError>;

    /// The first complaint since the last call, if there is one: the oracle and its sentence.
    fn complaint(&self) -> Option<(&'static str, String)>;

    /// Keeps a journal from now on.
    fn record(&self);

    /// The journal, if one was kept.
    fn journal(&self) -> Option<Journal>;
}

impl<M: StateMachine> Machines for Arc<Examination<M>> {
    fn plain(&self) -> Box<dyn StateMachine> {
        Box::new((self.make)())
    }

    fn texts(&self) -> &Texts {
        &self.texts
    }

    fn examiner(&self) -> Box<dyn Examiner> {
        let findings = Findings {
            complaints: Vec::new(),
            journal: None,
            follower: self.follow.as_ref().map(|follow| follow()),
            followed: Index::ZERO,
        };
        Box::new(Group { examination: Self::clone(self), findings: Arc::new(Mutex::new(findings)) })
    }
}

/// What the machines of a world share.
struct Findings<M> {
    complaints: Vec<(&'static str, String)>,
    journal: Option<Journal>,
    follower: Option<Box<dyn Follower<M>>>,
    /// The last entry that the follower has seen.
    followed: Index,
}

/// The machines of a world.
struct Group<M> {
    examination: Arc<Examination<M>>,
    findings: Arc<Mutex<Findings<M>>>,
}

/// Poisoned by a panic of the model, which ends the run: the journal is still good.
fn lock<M>(findings: &Mutex<Findings<M>>) -> MutexGuard<'_, Findings<M>> {
    findings.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<M: StateMachine> Examiner for Group<M> {
    fn machine(
        &self,
        node: NodeId,
        period: u64,
        snapshot: Option<(&SnapshotMeta, &mut dyn SnapshotSource)>,
    ) -> Result<Applier, FatalError> {
        let machine = Examined {
            machine: (self.examination.make)(),
            examination: Arc::clone(&self.examination),
            findings: Arc::clone(&self.findings),
            node,
            period,
            restored: None,
            is_from_disk: false,
        };
        Applier::recovered(machine, snapshot)
    }

    fn complaint(&self) -> Option<(&'static str, String)> {
        lock(&self.findings).complaints.drain(..).next()
    }

    fn record(&self) {
        lock(&self.findings).journal = Some(Journal::default());
    }

    fn journal(&self) -> Option<Journal> {
        lock(&self.findings).journal.take()
    }
}

struct Examined<M> {
    machine: M,
    examination: Arc<Examination<M>>,
    findings: Arc<Mutex<Findings<M>>>,
    node: NodeId,
    period: u64,
    /// The entry after which it went on from its own snapshot.
    restored: Option<EntryId>,
    /// Whether it was restored by its host since the last batch.
    is_from_disk: bool,
}

impl<M: StateMachine> Examined<M> {
    fn complain(&self, oracle: &'static str, text: String) {
        lock(&self.findings).complaints.push((oracle, text));
    }

    /// Writes into the journal, if there is one. What follows a complaint is left out.
    fn note(&self, write: impl FnOnce(&mut Journal)) {
        let findings = &mut *lock(&self.findings);
        if let Some(journal) = findings.journal.as_mut().filter(|_| findings.complaints.is_empty())
        {
            write(journal);
        }
    }

    fn note_state(&self, id: EntryId, machine: &M, origin: &str) {
        self.note(|journal| {
            if let Some(text) = (self.examination.state_text)(machine) {
                journal.state(id, format!("{}{origin}", self.node), text);
            }
        });
    }

    /// Goes on as a machine that was restored from this one's snapshot, over other content.
    fn round_trip(&mut self, id: EntryId, command: &[u8]) -> Result<(), FatalError> {
        let mut other = (self.examination.make)();
        // Not blank: a restore replaces everything, whatever was there.
        let _ = other.apply(id, command);
        let mut snapshot = self.machine.snapshot()?;
        if let Err(error) = other.restore(&mut *snapshot) {
            let text =
                format!("after entry {id} a snapshot was taken that cannot be restored: {error}");
            self.complain("snapshots", text);
            return Ok(());
        }
        self.note_state(id, &other, " from its snapshot");
        if self.machine.digest() != other.digest() {
            let text = format!(
                "after entry {id} the state is not that of a machine restored from its snapshot"
            );
            self.complain("snapshots", text);
        }
        (self.machine, self.restored) = (other, Some(id));
        Ok(())
    }

    /// Checks the invariants, and the model if no node has applied this command before.
    fn examine(&self, id: EntryId, command: &[u8], answer: &[u8]) {
        let restored = || {
            self.restored.map_or_else(String::new, |entry| {
                format!("; it continues from its own snapshot since entry {entry}")
            })
        };
        for invariant in &self.examination.invariants {
            if !(invariant.holds)(&self.machine) {
                let name = &invariant.name;
                let text = format!("\"{name}\" does not hold after entry {id}{}", restored());
                self.complain("invariant", text);
            }
        }
        let findings = &mut *lock(&self.findings);
        if let Some(follower) = findings.follower.as_mut().filter(|_| id.index > findings.followed)
        {
            findings.followed = id.index;
            if let Err(text) = follower.follow(command, answer, &self.machine) {
                findings.complaints.push(("model", format!("entry {id}: {text}{}", restored())));
            }
        }
    }
}

impl<M: StateMachine> StateMachine for Examined<M> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let texts = &self.examination.texts;
        self.note(|journal| journal.begin(id, (texts.command)(command)));
        let answer = self.machine.apply(id, command)?;
        self.note(|journal| journal.answer(id, self.node, (texts.answer)(&answer)));
        self.note_state(id, &self.machine, "");
        self.examine(id, command, &answer);
        // Nodes differ in when this happens.
        let draw = mix((self.node.get() << 32 | 0x51) ^ id.index.get());
        if self.period > 0 && draw.is_multiple_of(self.period) {
            self.round_trip(id, command)?;
        }
        Ok(answer)
    }

    fn end_batch(&mut self, last: EntryId) -> Result<(), FatalError> {
        if std::mem::take(&mut self.is_from_disk) {
            self.note_state(last, &self.machine, " from a snapshot");
        }
        self.machine.end_batch(last)
    }

    fn query(&self, query: &[u8]) -> Bytes {
        self.machine.query(query)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        self.machine.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        self.is_from_disk = true;
        self.machine.restore(snapshot)
    }

    fn applied(&self) -> EntryId {
        self.machine.applied()
    }

    fn digest(&self) -> Option<u64> {
        self.machine.digest()
    }
}
