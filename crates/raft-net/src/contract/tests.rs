//! Runs the suite on all transports of this crate.

mod broken;
mod calls;
mod wire;

use raft_core::NodeId;

use super::{Capabilities, Network, Property, Queueing, Subject, check};
use crate::{Loopback, LoopbackTransport, Protection, Transport};

const LOOPBACK: Capabilities = Capabilities {
    message_bytes_max: Property::Lacks(NO_FRAMES),
    queueing: Queueing::Inbox,
    hangs_up: Property::Lacks(ALL_ARE_DIALLED),
};

const NO_FRAMES: &str = "memory has no frames";
const ALL_ARE_DIALLED: &str = "a loopback network connects all its nodes";

struct InMemory;

impl Subject for InMemory {
    fn nature(&self) -> Capabilities {
        LOOPBACK
    }

    fn network(&mut self) -> Box<dyn Network> {
        Box::new(Loopback::network())
    }
}

impl Network for Loopback {
    fn transport(&mut self, _: NodeId) -> Box<dyn Transport> {
        let transport: LoopbackTransport = self.join();
        Box::new(transport)
    }

    fn sever(&mut self, a: NodeId, b: NodeId) {
        self.cut(a, b);
        self.heal();
    }
}

/// The loopback has every property but the two that it declares as lacking.
#[test]
fn the_loopback_keeps_the_contract() {
    let report = check(&mut InMemory);
    let not_run = [
        ("too_large_messages_are_refused_with_their_size", NO_FRAMES),
        ("who_leaves_the_roster_is_hung_up_on", ALL_ARE_DIALLED),
    ];
    assert_eq!(report.not_run, not_run, "{report}");
    assert_eq!(report.kept.len(), 29, "{report}");
}

/// TCP has every property, also on connections that break at any byte.
#[test]
fn tcp_keeps_the_contract() {
    let report = check(&mut wire::OverTcp(Protection::ThisMachine));
    assert_eq!(report.not_run, [], "{report}");
    assert_eq!(report.kept.len(), 31, "{report}");
}

/// The RPC transport has every property.
#[test]
fn requests_keep_the_contract() {
    let report = check(&mut calls::OverCalls);
    assert_eq!(report.not_run, [], "{report}");
    assert_eq!(report.kept.len(), 31, "{report}");
}

/// TCP with TLS has every property.
#[cfg(feature = "tls")]
#[test]
fn tcp_with_tls_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let authority = crate::tls::tests::authority::Authority::new(dir.path(), "ca");
    let report = check(&mut wire::OverTcp(Protection::Tls(authority.tls("node", |_| ()))));
    assert_eq!(report.not_run, [], "{report}");
    assert_eq!(report.kept.len(), 31, "{report}");
}
