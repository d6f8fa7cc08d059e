//! A switch with a cable to each member: networks of the kernel's own, which tests can break.
//!
//! * Each member runs in a network namespace: it has a loopback and a card, `eth0`, and sees
//!   nothing of this machine. The cards hang on a bridge in a namespace in the middle.
//! * What is cut, is lost frame by frame, below TCP: connections stay open, and the kernel
//!   retransmits.
//! * Clients come in through the loopback of a member, so they reach it however its cable is.
//! * Nothing has a name outside, so tests cannot meet, and nothing is left behind, even by a test
//!   that is killed: a namespace ends with the last process in it.
//!
//! Read next: `switch/namespace.rs`.

mod namespace;

use std::fmt::Write as _;
use std::io::{self, Write as _};

use self::namespace::Namespace;
pub(crate) use self::namespace::{Entrance, Window};

/// A virtual switch and the members connected to it.
#[derive(Debug)]
pub struct Switch {
    middle: Namespace,
    places: Vec<Namespace>,
}

/// The largest packet that a healthy cable carries.
const MTU: u32 = 1500;

/// What a narrow cable carries: the smallest that every host of IPv4 takes. Heartbeats pass.
const MTU_NARROW: u32 = 576;

/// The smallest that every way has to carry (RFC 8200 §5).
const MTU_TUNNEL: u32 = 1280;

impl Switch {
    /// Makes a switch with a place for each member. `None` if that is not possible; then a line on
    /// stderr reports the skipped test, even if its output is captured.
    ///
    /// # Panics
    ///
    /// If the machine supports namespaces and bridges, another error must fail the test instead of
    /// skipping it.
    pub fn with_places(members: usize) -> Option<Self> {
        let switch = match Self::make(members) {
            Ok(switch) => switch,
            Err(error) => {
                let why = "no networks can be made, which takes root, unshare, nsenter and ip";
                // Not by `eprintln!`, which a test that passes keeps to itself.
                _ = writeln!(io::stderr(), "SKIPPED: {why}: {error}");
                return None;
            }
        };
        for (member, place) in switch.places.iter().enumerate() {
            place.ip(&format!(
                "link set dev lo up\n\
                 address add {}/24 dev eth0\n\
                 link set dev eth0 gso_max_segs 1\n\
                 link set dev eth0 up\n",
                Self::address(member)
            ));
        }
        switch.heal();
        Some(switch)
    }

    /// Namespaces and cables, as far as a machine may refuse them.
    fn make(members: usize) -> io::Result<Self> {
        let middle = Namespace::new()?;
        let places: Vec<_> = (0..members).map(|_| Namespace::new()).collect::<Result<_, _>>()?;
        let mut lines = "link add name switch type bridge\nlink set dev switch up\n".to_owned();
        for (member, place) in places.iter().enumerate() {
            let (port, card, process) = (port(member), card(member), place.process());
            let cable = format!(
                "link add name {port} type veth peer name eth0 address {card} netns {process}\n\
                 link set dev {port} master switch\n"
            );
            lines.push_str(&cable);
        }
        middle.try_ip(&lines)?;
        Ok(Self { middle, places })
    }

    /// The address at which the others reach a member.
    pub fn address(member: usize) -> String {
        // A network reserved for documentation (RFC 5737).
        format!("192.0.2.{}", member + 1)
    }

    /// How a process of this member gets where it belongs.
    pub(crate) fn entrance(&self, member: usize) -> Entrance {
        self.places[member].entrance()
    }

    /// Drops everything that one member sends to another. The other direction is not affected.
    pub fn cut(&self, from: usize, to: usize) {
        // Frames for an unknown address, which the switch forwards to all ports and all drop.
        self.send_to(from, to, "02:00:00:00:00:00");
    }

    /// Disconnects a member from the switch. Its network interface loses its carrier.
    pub fn unplug(&self, member: usize) {
        self.middle.ip(&format!("link set dev {} down\n", port(member)));
    }

    /// Connects the member again.
    pub fn plug(&self, member: usize) {
        self.middle.ip(&format!("link set dev {} up\n", port(member)));
    }

    /// Lets only small packets pass from and to a member. Large packets are dropped without an ICMP
    /// message: a path-MTU black hole.
    pub fn narrow(&self, member: usize) {
        self.middle.ip(&format!("link set dev {} mtu {MTU_NARROW}\n", port(member)));
    }

    /// Does the same for all members, with packets that still pass any tunnel.
    pub fn narrow_all_a_little(&self) {
        let members = 0..self.places.len();
        let lines =
            members.map(|member| format!("link set dev {} mtu {MTU_TUNNEL}\n", port(member)));
        self.middle.ip(&lines.collect::<String>());
    }

    /// Removes all faults.
    pub fn heal(&self) {
        for from in 0..self.places.len() {
            for to in (0..self.places.len()).filter(|to| *to != from) {
                self.send_to(from, to, &card(to));
            }
        }
        let mut lines = String::new();
        for member in 0..self.places.len() {
            let line = writeln!(lines, "link set dev {} mtu {MTU} up", port(member));
            line.expect("a text takes what it is given");
        }
        self.middle.ip(&lines);
    }

    /// Tells a member which card another has. It never sends requests.
    fn send_to(&self, from: usize, to: usize, card: &str) {
        let address = Self::address(to);
        let line = format!("neighbour replace {address} lladdr {card} nud permanent dev eth0\n");
        self.places[from].ip(&line);
    }
}

/// Where the cable of a member is in the switch.
fn port(member: usize) -> String {
    format!("port{}", member + 1)
}

/// The hardware address of a member.
fn card(member: usize) -> String {
    format!("02:00:00:00:00:{:02x}", member + 1)
}
