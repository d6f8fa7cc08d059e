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
    let (mut peers, _) = survey(config, other_address(config, disk, membership), true).await;
    peers.retain(|_, peer| peer.identity == disk && peer.answer.is_some() && !peer.is(process));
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
