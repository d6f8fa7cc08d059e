//! Formats the recovery plan, with the advice that etcd's clients need.

use raft_service::recovery::IdFormat;
use raft_service::recovery::compare::{Comparison, Evidence};
pub use raft_service::recovery::output::{document, facts};

const REUSED_REVISIONS: &str = "new writes will reuse the revision numbers of lost writes, so \
                                existing watches would miss the new writes; restart the clients, \
                                or back up the recovered cluster and restore it with \
                                --bump-revision";

/// Formats the recovery plan as text for an operator.
pub fn describe(evidence: &Evidence<'_>, found: &Comparison) -> String {
    raft_service::recovery::output::describe(
        evidence,
        found,
        IdFormat::Hexadecimal,
        REUSED_REVISIONS,
    )
}
