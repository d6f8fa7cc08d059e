//! A virtual switch with a link to each member: kernel networks that tests can break.
//!
//! * Each member runs in a network namespace with a loopback and one interface, `eth0`, and sees
//!   nothing of this machine. The interfaces are connected by a bridge in a further namespace.
//! * A cut drops frames below TCP: connections stay open, and the kernel retransmits.
//! * Clients connect through the loopback of a member, so faults do not affect them.
//! * The namespaces have no names, so tests cannot collide, and even a killed test leaves nothing
//!   behind: a namespace ends with the last process in it.

mod namespace;

use std::fmt::Write as _;
use std::io;

use self::namespace::Namespace;
pub(crate) use self::namespace::{Entrance, PortForward};
use crate::skip::skip;

/// A virtual switch and the members connected to it.
#[derive(Debug)]
pub struct Switch {
    middle: Namespace,
    places: Vec<Namespace>,
}

/// The MTU of a healthy link.
const MTU: u32 = 1500;

/// The MTU of a narrow link: the size that every IPv4 host must accept. Heartbeats fit into it.
const MTU_NARROW: u32 = 576;

/// The smallest MTU that IPv6 allows (RFC 8200 §5).
const MTU_TUNNEL: u32 = 1280;

impl Switch {
    /// Makes a switch with a place for each member. `None` if that is not possible; then the test
    /// is [skipped](skip()).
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
                skip(&format!("{why}: {error}"));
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

    /// Creates the namespaces and links, which are the steps that a machine may forbid.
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

    /// Returns the way into the namespace of a member.
    pub(crate) fn entrance(&self, member: usize) -> Entrance {
        self.places[member].entrance()
    }

    /// Drops everything that one member sends to another. The other direction is not affected.
    pub fn cut(&self, from: usize, to: usize) {
        // Frames for an unknown address, which the switch forwards to all ports and all drop.
        self.send_to(from, to, "02:00:00:00:00:00");
    }

    /// Drops what one member sends to a TCP port of another, as a firewall would. This outlasts
    /// [`heal`](Self::heal).
    pub fn block_port(&self, from: usize, to: usize, port: u16) {
        let address = Self::address(to);
        self.places[from]
            .ip(&format!("rule add to {address} ipproto tcp dport {port} blackhole\n"));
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

    /// Lowers the MTU of all links to that of a tunnel, again without ICMP messages.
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

    /// Sets a permanent neighbour entry for `to` at `from`, so that `from` sends no ARP requests.
    fn send_to(&self, from: usize, to: usize, card: &str) {
        let address = Self::address(to);
        let line = format!("neighbour replace {address} lladdr {card} nud permanent dev eth0\n");
        self.places[from].ip(&line);
    }
}

/// The name of the bridge port of a member.
fn port(member: usize) -> String {
    format!("port{}", member + 1)
}

/// The hardware address of a member.
fn card(member: usize) -> String {
    format!("02:00:00:00:00:{:02x}", member + 1)
}
