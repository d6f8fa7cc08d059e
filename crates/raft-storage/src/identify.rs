//! Checks the owner of a disk, at every start of a host.
//!
//! A disk belongs to one node of one cluster for ever. An empty one is given to the first node that
//! starts with it, under a new incarnation.

use raft_core::{ClusterId, Identity, Incarnation, NodeId, Peer};

use crate::{Storage, StorageError};

/// Why a node must not start from this disk.
#[derive(Clone, Debug, thiserror::Error)]
pub enum IdentifyError {
    /// The disk belongs to another node or another cluster.
    #[error("this disk belongs to {disk}, but {node} of cluster {cluster} starts")]
    Foreign {
        /// Identity of the node that owns the disk.
        disk: Identity,
        /// The node that should start.
        node: NodeId,
        /// The cluster that was expected.
        cluster: ClusterId,
    },
    /// The identity could not be written.
    #[error("{0}")]
    Storage(StorageError),
}

/// Gives a blank disk its identity, and compares that of any other.
///
/// # Errors
///
/// [`IdentifyError`]; the disk of another node is not changed.
pub fn identify(
    storage: &mut dyn Storage,
    cluster: ClusterId,
    node: NodeId,
    incarnation: Incarnation,
) -> Result<Identity, IdentifyError> {
    if let Some(disk) = storage.identity() {
        if disk.cluster != cluster || disk.peer.node != node {
            return Err(IdentifyError::Foreign { disk, node, cluster });
        }
        return Ok(disk);
    }
    let identity = Identity { cluster, peer: Peer { node, incarnation } };
    storage.initialize(identity).map_err(IdentifyError::Storage)?;
    Ok(identity)
}
