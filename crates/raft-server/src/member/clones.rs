//! Refuses a copy of another member's data directory. It has the ids of the original, so the two
//! would displace each other's connections and could both vote.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use raft_runtime::{Identity, Membership};

use super::join::{JoinError, other_addresses};
use super::survey::{Process, survey};
use super::transport;
use crate::config::Config;

/// The file with the name of the member that last ran in a data directory.
pub(crate) const NAME: &str = "NAME";

/// The address that the membership has for the owner of the disk, if it is not one of this member.
/// A single member whose flags list no other may move freely, because it disturbs no peer.
fn other_address(config: &Config, disk: Identity, membership: &Membership) -> Option<String> {
    let address = &membership.members().get(&disk.peer.node)?.address;
    let address = String::from_utf8_lossy(address).into_owned();
    let is_own = transport::addresses(&config.initial_advertise_peer_urls).contains(&address);
    let is_alone = membership.members().len() == 1 && other_addresses(config).is_empty();
    (!is_own && !is_alone).then_some(address)
}

/// Fails if another process runs with this disk at the address that the membership has for it.
pub(crate) async fn must_be_original(
    config: &Config,
    process: &Process,
    disk: Identity,
    membership: &Membership,
) -> Result<(), JoinError> {
    // This process may answer itself, and must not wait for the address that it advertises.
    let (mut peers, _) = survey(config, other_address(config, disk, membership), false).await;
    peers.retain(|_, peer| peer.identity == disk && peer.is_other_than(process));
    peers.into_keys().next().map_or(Ok(()), |address| Err(JoinError::Cloned { address }))
}

/// Fails if the disk has run under another name and another address.
pub(crate) fn must_have_its_name(
    config: &Config,
    disk: Identity,
    membership: &Membership,
) -> Result<(), JoinError> {
    let path = config.data_dir.join(NAME);
    let name = fs::read_to_string(&path).ok().filter(|it| !it.is_empty() && *it != config.name);
    match name.zip(other_address(config, disk, membership)) {
        Some((name, address)) => Err(JoinError::Renamed { name, address, path }),
        None => Ok(()),
    }
}

/// Stores the name of this member. It must start on a full disk, too, so an error is ignored.
pub(crate) fn store_name(config: &Config) {
    let path = config.data_dir.join(NAME);
    if fs::read_to_string(&path).ok().as_ref() != Some(&config.name) {
        let file =
            fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
        _ = file.and_then(|mut file| file.write_all(config.name.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::fixtures::*;
    use crate::member::self_join::Answer;

    #[tokio::test]
    async fn only_the_same_disk_at_the_recorded_address_makes_a_copy() {
        let (address, running) = running_peer(|_| Answer::default()).await.pop_first().unwrap();
        let (config, known) = (config("new", TWO), members(&[(1, address.leak())]));
        for (disk, starts) in [(running, false), (identity(1, 9), true)] {
            assert_eq!(
                must_be_original(&config, &Process::new(), disk, &known).await.is_ok(),
                starts
            );
        }
    }

    #[test]
    fn a_disk_is_refused_under_another_name_at_another_address_unless_it_has_no_peers() {
        let starts = |name: &str, list, known| {
            let dir = tempfile::tempdir().unwrap();
            let config = Config { data_dir: dir.path().to_owned(), ..config("new", list) };
            store_name(&Config { name: name.to_owned(), ..config.clone() });
            must_have_its_name(&config, identity(1, 9), &members(known)).is_ok()
        };
        let moved = &[(1, "x:1"), (2, "a:1")][..];
        assert!(
            starts("b", TWO, moved) && starts("", TWO, moved) && starts("x", TWO, &[(1, "b:1")])
        );
        assert!(!starts("x", ALONE, moved) && !starts("x", TWO, &moved[..1]));
        assert!(starts("x", ALONE, &moved[..1]));
    }
}
