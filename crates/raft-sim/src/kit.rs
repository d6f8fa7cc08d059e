//! Conformance kits: test suites for implementations of our traits.
//!
//! Each rule is a function named after what it tests. A kit runs all of its rules, each on disks of
//! its own, and reports which are kept, which are broken and how, and which could not be tested
//! because a subject lacks a capability. Those do not count as kept.
//!
//! | trait | kit |
//! |---|---|
//! | [`Disk`](raft_storage::disk::Disk) | [`disk`] |
//! | [`Storage`](raft_storage::Storage) | [`storage`], on top of `raft_storage::contract` |
//! | `Transport` | `raft_net::contract`, as this crate does not know `raft-net` |
//!
//! ```
//! use std::sync::Arc;
//!
//! use raft_sim::kit::disk::{Simulated, check};
//!
//! // A disk that stands on another one; here it adds nothing.
//! let report = check(&mut Simulated::wrapped(|disk| Arc::new(disk)));
//! assert!(report.not_run.is_empty(), "{report}");
//! ```
//!
//! # Feature
//!
//! The kits are behind the feature `kit`, which is off by default, so that simulations do not
//! compile them. It needs no other crate, and turns on the feature `contract` of `raft-storage`,
//! whose suite is a part of the kit for storages. To use only the kits, leave out the command line:
//! `raft-sim = { default-features = false, features = ["kit"] }`, as a dev-dependency.

pub mod disk;
pub mod storage;

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of a test suite for storages or disks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "a rule that was not run is not a rule that is kept"]
pub struct Report {
    /// The rules that hold.
    pub kept: Vec<&'static str>,
    /// The rules that could not be tested, each with the reason.
    pub not_run: Vec<(&'static str, &'static str)>,
    /// The rules that are violated, each with a description.
    pub broken: Vec<(&'static str, String)>,
}

/// Why a storage or a disk cannot take part in a test. The rules that need it are reported as not
/// run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacks(pub &'static str);

impl Report {
    /// Whether this rule is violated.
    pub fn breaks(&self, rule: &str) -> bool {
        self.broken.iter().any(|(name, _)| *name == rule)
    }

    /// Runs a rule and records its result. A panic counts as a violation.
    fn run(&mut self, rule: &'static str, run: impl FnOnce() -> RuleResult) {
        let result = catch_unwind(AssertUnwindSafe(run));
        match result.unwrap_or_else(|panic| Err(broken(panicked(&*panic)))) {
            Ok(()) => self.kept.push(rule),
            Err(Finding::NotRun(reason)) => self.not_run.push((rule, reason)),
            Err(Finding::Broken(how)) => self.broken.push((rule, how)),
        }
    }

    /// Panics if a rule is broken.
    fn assert_none_broken(self) -> Self {
        assert!(self.broken.is_empty(), "{self}");
        self
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = (self.kept.len(), self.not_run.len(), self.broken.len());
        write!(
            f,
            "{} laws are kept, {} were not run, {} are broken",
            counts.0, counts.1, counts.2
        )?;
        for (rule, reason) in &self.not_run {
            write!(f, "\n  `{rule}` was not run: {reason}")?;
        }
        for (rule, how) in &self.broken {
            write!(f, "\n  `{rule}`: {how}")?;
        }
        Ok(())
    }
}

/// Why a rule is not kept.
#[derive(Debug)]
enum Finding {
    /// The rule is violated; the text describes how.
    Broken(String),
    /// The rule could not be tested, for this reason.
    NotRun(&'static str),
}

type RuleResult = Result<(), Finding>;

impl From<Lacks> for Finding {
    fn from(Lacks(reason): Lacks) -> Self {
        Self::NotRun(reason)
    }
}

/// Returns a violation, described by `how`, unless `is_so` holds.
fn ensure(is_so: bool, how: impl FnOnce() -> String) -> RuleResult {
    if is_so { Ok(()) } else { Err(Finding::Broken(how())) }
}

/// Creates a violation with this description.
fn broken(how: impl fmt::Display) -> Finding {
    Finding::Broken(how.to_string())
}

/// The message of a panic.
fn panicked(panic: &(dyn Any + Send)) -> String {
    let literal = panic.downcast_ref::<&str>().copied();
    let words = literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("it panicked: {}", words.unwrap_or("no words"))
}

/// Lists the rules of these modules, each with its name.
macro_rules! rules {
    ($($file:ident: $($name:ident),+;)+) => {
        &[$($((stringify!($name), $file::$name)),+),+]
    };
}
use rules;
