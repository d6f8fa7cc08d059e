//! The steps of a schedule, and their commands in the language of scripts.

/// A node, by its id: 1 to 3 are the initial members, and 4 is the spare.
pub(super) type Node = u8;

/// All nodes.
pub(super) const NODES: [Node; 4] = [1, 2, 3, SPARE];

/// The node that waits to be added.
pub(super) const SPARE: Node = 4;

/// The sender and the receiver of a message.
pub(super) type Link = (Node, Node);

/// One step of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Something happens at a node.
    At(Node, Event),
    /// The oldest message on a link arrives.
    Deliver(Link),
    /// The newest message on a link arrives before the others.
    Overtake(Link),
    Lose(Link),
    Duplicate(Link),
    /// Everything is written and delivered, until nothing is left. Only the start of a scope does
    /// this.
    Settle,
    /// The same, while the messages from and to one node are lost.
    SettleWithout(Node),
    /// Both leave the messages of this link under way from now on.
    Hold(Link),
}

/// What can happen at a node, besides the arrival of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// Its oldest write becomes durable.
    Persist,
    /// Time passes until its deadline, and only this node wakes up.
    Tick,
    Propose,
    Read,
    Change(Request, Node),
    Transfer(Node),
    /// It crashes and starts again. A node that stays down is one that takes no further step.
    Restart,
    Wipe,
    /// Its disk is copied. Only the start of a scope does this.
    Copy,
    /// It starts again from that copy.
    SetBack,
}

/// A change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Request {
    AddLearner,
    Promote,
    Remove,
    Readmit,
}

impl Action {
    /// The commands of a script that do the same.
    pub(super) fn commands(self) -> Vec<String> {
        let command = match self {
            Self::At(node, event) => return event.commands(node),
            Self::Deliver((from, to)) => format!("deliver n{from}→n{to}"),
            Self::Overtake((from, to)) => format!("deliver n{from}→n{to} last"),
            Self::Lose((from, to)) => format!("drop n{from}→n{to}"),
            Self::Duplicate((from, to)) => format!("duplicate n{from}→n{to}"),
            Self::Hold((from, to)) => format!("hold n{from}→n{to}"),
            Self::Settle => "settle".to_owned(),
            Self::SettleWithout(node) => {
                let others = NODES.iter().filter(|other| **other != node);
                let others: Vec<String> = others.map(|other| format!("n{other}")).collect();
                let partition = format!("partition n{node} | {}", others.join(" "));
                return vec![partition, "settle".to_owned(), "heal".to_owned()];
            }
        };
        vec![command]
    }
}

impl Event {
    fn commands(self, node: Node) -> Vec<String> {
        let command = match self {
            Self::Persist => format!("persist n{node}"),
            Self::Tick => format!("tick n{node}"),
            Self::Propose => format!("propose n{node} \"x\""),
            Self::Read => format!("read n{node}"),
            Self::Change(request, member) => {
                let word = match request {
                    Request::AddLearner => "learner",
                    Request::Promote => "promote",
                    Request::Remove => "remove",
                    Request::Readmit => "readmit",
                };
                format!("change n{node} {word} n{member} risk")
            }
            Self::Transfer(to) => format!("transfer n{node} n{to}"),
            Self::Restart => return vec![format!("crash n{node}"), format!("restart n{node}")],
            Self::Wipe if node == SPARE => format!("wipe n{node} join"),
            Self::Wipe => format!("wipe n{node}"),
            Self::Copy => format!("copy n{node}"),
            Self::SetBack => format!("set-back n{node}"),
        };
        vec![command]
    }
}
