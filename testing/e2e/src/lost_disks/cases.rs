//! The cases of the check, each once up to symmetry.
//!
//! Members differ only by their role before the loss, and by whether their disk is lost. So an
//! order of starting is a word such as `FfL`: `l` is the leader, `f` a follower, and a capital
//! letter a member with a lost disk.

use std::fmt;
use std::str::FromStr;

/// What happens to the lost disks of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// They are empty.
    Wiped,
    /// They are older copies, which lack acknowledged writes.
    SetBack,
}

/// How the cluster came to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    Founded,
    /// It grew from one member, and then its list was lengthened.
    Grown,
    /// It was recovered from one member, which the others joined.
    Recovered,
}

/// One cluster, the disks that it loses, and the order in which its members start.
///
/// Its text is like `auto/wiped/FfL`. In `auto/wiped/f+FL`, members before the `+` keep running.
/// Another past than a common founding comes first, as in `grown/auto/wiped/FfL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The value of `--initial-cluster-state`.
    pub state: &'static str,
    /// What happens to the lost disks.
    pub fate: Fate,
    pub(super) past: Past,
    pub(super) order: Vec<Part>,
    /// The number of members at the beginning of the order that are never stopped.
    pub(super) running: usize,
}

/// The part that one member has in a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    is_leader: bool,
    is_lost: bool,
}

impl Case {
    /// All cases for three and five members, with both states and both fates, and those for three
    /// members with `auto` and another past.
    pub fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for (order, running) in [3, 5].into_iter().flat_map(orders) {
            let mut kinds = vec![("new", Past::Founded), ("auto", Past::Founded)];
            if order.len() == 3 {
                kinds.extend([("auto", Past::Grown), ("auto", Past::Recovered)]);
            }
            for (state, past) in kinds {
                for fate in [Fate::Wiped, Fate::SetBack] {
                    all.push(Self { state, fate, past, order: order.clone(), running });
                }
            }
        }
        all
    }

    /// The members in the order of this case, each with whether its disk is lost.
    pub(super) fn cast(&self, leader: usize) -> Vec<(usize, bool)> {
        let mut followers = (0..self.order.len()).filter(|member| *member != leader);
        let cast = |part: &Part| {
            let member = if part.is_leader { Some(leader) } else { followers.next() };
            (member.expect("an order has one leader"), part.is_lost)
        };
        self.order.iter().map(cast).collect()
    }
}

/// Every order in which some disks are lost, but not all, with the number of members that keep
/// running: none, or all that are intact.
fn orders(members: usize) -> Vec<(Vec<Part>, usize)> {
    let mut orders = Vec::new();
    for lost in 1..(1_u32 << members) - 1 {
        for leader in 0..members {
            let part = |at| Part { is_leader: at == leader, is_lost: lost >> at & 1 == 1 };
            let order: Vec<Part> = (0..members).map(part).collect();
            let intact = order.iter().filter(|part| !part.is_lost).count();
            // Members that keep running have no order, so one with the leader first stands for all.
            let may_run = order.is_sorted_by_key(|part| part.is_lost);
            if may_run && (leader == 0 || leader >= intact) {
                orders.push((order.clone(), intact));
            }
            orders.push((order, 0));
        }
    }
    orders
}

impl fmt::Display for Fate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wiped => "wiped",
            Self::SetBack => "set-back",
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let past = match self.past {
            Past::Founded => "",
            Past::Grown => "grown/",
            Past::Recovered => "recovered/",
        };
        write!(f, "{past}{}/{}/", self.state, self.fate)?;
        for (at, part) in self.order.iter().enumerate() {
            let letter = if part.is_leader { 'l' } else { 'f' };
            let letter = if part.is_lost { letter.to_ascii_uppercase() } else { letter };
            write!(f, "{letter}{}", if at + 1 == self.running { "+" } else { "" })?;
        }
        Ok(())
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::all().into_iter().find(|case| case.to_string() == text);
        found.ok_or_else(|| format!("invalid case {text:?}: expected one like new/set-back/FfL"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The leader has one of n places, and each place is lost or not, but neither none nor all.
    #[test]
    fn every_order_is_there_once() {
        let stopped = |members| orders(members).iter().filter(|(_, running)| *running == 0).count();
        assert_eq!([3, 5].map(stopped), [3 * 6, 5 * 30]);
        let texts: BTreeSet<String> = Case::all().iter().map(Case::to_string).collect();
        assert_eq!(texts.len(), Case::all().len());
        let running = texts.iter().filter_map(|text| text.strip_prefix("new/wiped/"));
        let running: Vec<&str> = running.filter(|it| it.len() == 4 && it.contains('+')).collect();
        assert_eq!(running, ["f+FL", "f+LF", "ff+L", "l+FF", "lf+F"]);
    }
}
