//! The administration port, through which `raftctl` and the console work with a service.
//!
//! Every production system needs a way to check its health, replace a machine, and save a backup.
//! `raftctl` already does all of that for `raftd`, so this port speaks the part of `raftd`'s gRPC
//! API that those commands use. It also serves the [console](crate::console).
//!
//! An administrator can remove nodes and download all data, so the port has a permission of its
//! own. A caller needs a certificate from the port's CA, *and* the name in that certificate must be
//! on your list. The certificate of a peer or an ordinary client is therefore not enough, even if
//! one CA signed them all.
//!
//! The port accepts up to 32 connections, limits each request to 16 KiB, and sends at most two
//! backups at a time. It manages a single group, so it doesn't work with a `GroupHost`. Commands
//! with `--cluster` report an error for a member that has no administration port.
//!
//! ```no_run
//! use raft_runtime::Tls;
//! use raft_service::admin::Admin;
//! use raft_service::console::Console;
//!
//! # async fn example(raft: raft_runtime::Raft) -> Result<(), Box<dyn std::error::Error>> {
//! let tls = Tls::mutual("node.crt", "node.key", "ca.crt");
//! let port = Admin::new("0.0.0.0:7003", tls, ["alice", "bob"]).start(Console::new(&raft))?;
//!
//! // Alice can now run: raftctl --endpoints HOST:7003 --cacert ca.crt --cert alice.crt \
//! //     --key alice.key member list
//!
//! raft.shutdown().await;
//! port.closed().await;
//! # Ok(())
//! # }
//! ```
//!
//! `port.rs` accepts connections and checks the permission, and `router.rs` passes each request to
//! `status.rs`, `changes.rs`, or `backup.rs`. `contacts.rs` learns the other members' ports.

mod alarm;
mod backup;
mod changes;
mod contacts;
mod health;
mod port;
mod router;
mod status;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use raft_net::link::Port;
use raft_runtime::network::Trust;
use raft_runtime::port::NetError;
use raft_runtime::{NodeId, Protection, Raft, Tls};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use self::contacts::Contacts;
use crate::console::Console;

/// The settings of an administration port.
#[must_use = "call `start` to open the port"]
pub struct Admin {
    address: String,
    advertised: Option<String>,
    permission: Permission,
    start_settings: StartSettings,
}

/// Who may use the port.
#[derive(Clone, Debug)]
enum Permission {
    /// Callers whose certificates pass `tls` and have one of the `names`.
    Named { tls: Box<Tls>, names: Vec<String> },
    /// Every process on this machine, without TLS.
    ThisMachine,
}

/// Returns the settings that a new node needs, as names and values.
type StartSettings = Box<dyn Fn(&NewMember<'_>) -> Vec<(String, String)> + Send + Sync>;

/// A node that an administrator has just added.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NewMember<'a> {
    /// The node's ID.
    pub id: NodeId,
    /// The address at which its peers will reach it.
    pub address: &'a str,
}

/// An open administration port. It stays open until the node stops, even if you drop this value.
#[derive(Debug)]
pub struct AdminPort {
    address: SocketAddr,
    task: JoinHandle<()>,
}

/// The reason why an administration port can't be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The list of administrators is empty, or has an empty name.
    #[error(
        "the administration port needs a list of administrators' certificate names, such as alice"
    )]
    NoNames,
    /// The TLS settings don't authenticate both sides.
    #[error("the administration port needs a certificate, its key, and a CA for the callers")]
    NoMutualTls,
    /// The node's own certificate has the name of an administrator.
    #[error(
        "{0:?} is the name in this node's own certificate, so it can't be an administrator; issue \
         a separate certificate for each administrator"
    )]
    NodeIsAdministrator(String),
    /// A port without TLS has an address that other machines can reach.
    #[error(
        "the administration port {0} can be reached from other machines; use TLS, or listen on \
         127.0.0.1"
    )]
    NotLoopback(SocketAddr),
    /// The address is in use or invalid, or a certificate file can't be loaded.
    #[error("cannot open the administration port")]
    Open(#[source] NetError),
}

/// What the handlers of all requests share.
struct Node {
    raft: Raft,
    console: Arc<Console>,
    contacts: Contacts,
    /// Limits the number of concurrent backup downloads.
    downloads: Arc<Semaphore>,
    start_settings: StartSettings,
}

/// An administrator whose permission has been checked.
#[derive(Clone, Debug)]
struct Caller {
    /// The name in the certificate, or `None` on a port without TLS.
    name: Option<String>,
    address: SocketAddr,
}

impl Admin {
    /// Creates a port at `host:port` for the administrators with these `names`.
    ///
    /// A caller's name is the common name in its certificate. If the certificate has none, it's the
    /// first host name or URI. The name must match exactly, so a wildcard never grants access.
    pub fn new(
        address: impl Into<String>,
        tls: Tls,
        names: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let tls = Box::new(Tls { protocols: vec!["h2", "http/1.1"], ..tls });
        let names = names.into_iter().map(Into::into).collect();
        Self { permission: Permission::Named { tls, names }, ..Self::plaintext(address) }
    }

    /// Creates a port without TLS, through which every user and process on this machine can
    /// administer the group. The address must be a loopback address.
    pub fn plaintext(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            advertised: None,
            permission: Permission::ThisMachine,
            start_settings: Box::new(|_| Vec::new()),
        }
    }

    /// Sets the `host:port` that `raftctl --cluster` uses for this node, for example behind NAT.
    ///
    /// The default is the port's own address. If that is `0.0.0.0`, the host comes from this node's
    /// peer address.
    pub fn with_advertised(self, address: impl Into<String>) -> Self {
        Self { advertised: Some(address.into()), ..self }
    }

    /// Sets the environment variables that `raftctl member add` prints for a new node, as names and
    /// values. By default, it prints none.
    pub fn with_start_settings(
        self,
        settings: impl Fn(&NewMember<'_>) -> Vec<(String, String)> + Send + Sync + 'static,
    ) -> Self {
        Self { start_settings: Box::new(settings), ..self }
    }

    /// Checks the settings without opening the port.
    ///
    /// # Errors
    ///
    /// Returns an [`AdminError`] if the settings are unusable, or would admit the wrong callers.
    pub fn check(&self) -> Result<(), AdminError> {
        let Permission::Named { tls, names } = &self.permission else {
            // `start` checks a host name, once it has been resolved.
            let address = self.address.parse::<SocketAddr>().ok();
            let public = address.filter(|address| !address.ip().is_loopback());
            return public.map_or(Ok(()), |address| Err(AdminError::NotLoopback(address)));
        };
        if names.is_empty() || names.iter().any(String::is_empty) {
            return Err(AdminError::NoNames);
        }
        if tls.identity.is_none() || tls.trust == Trust::Anybody {
            return Err(AdminError::NoMutualTls);
        }
        let certificates = tls.certificate_ends();
        let certificates =
            certificates.map_err(|error| AdminError::Open(NetError::Keyring(error)))?;
        match certificates.into_iter().next() {
            Some((_, own, _)) if names.contains(&own) => Err(AdminError::NodeIsAdministrator(own)),
            Some(_) | None => Ok(()),
        }
    }

    /// Opens the port for the node of `console`, and serves it on the current tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns an [`AdminError`] if [`check`](Self::check) fails or the port can't be opened.
    pub fn start(self, console: Console) -> Result<AdminPort, AdminError> {
        self.check()?;
        let (protection, scheme) = match &self.permission {
            Permission::Named { tls, .. } => (Protection::Tls(Tls::clone(tls)), "https"),
            Permission::ThisMachine => (Protection::ThisMachine, "http"),
        };
        let port = Port::open(&self.address, &protection).map_err(|error| {
            let NetError::Unprotected { address } = error else { return AdminError::Open(error) };
            AdminError::NotLoopback(address)
        })?;
        let address = port.address();
        let own = contacts::OwnPort {
            scheme,
            given: self.address,
            bound: address,
            advertised: self.advertised,
        };
        let raft = console.raft.clone();
        let node = Node {
            contacts: Contacts::new(&raft, own),
            downloads: Arc::new(Semaphore::new(backup::DOWNLOADS_MAX)),
            raft,
            console: console.start(),
            start_settings: self.start_settings,
        };
        let task = tokio::spawn(port::serve(Arc::new(node), port, Arc::new(self.permission)));
        tracing::info!(%address, "serving administrators");
        Ok(AdminPort { address, task })
    }
}

impl AdminPort {
    /// Returns the address that the port listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the node has stopped and the port has sent its last responses. Call this before
    /// your process exits, so that an administrator who removes this very node gets the result.
    pub async fn closed(self) {
        // A task that panicked has already printed its message.
        drop(self.task.await);
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Admin");
        fields.field("address", &self.address).field("permission", &self.permission);
        fields.finish_non_exhaustive()
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            // The escaping keeps a name from adding lines to the log.
            Some(name) => write!(formatter, "{} at {}", name.escape_debug(), self.address),
            None => write!(formatter, "an unnamed caller at {}", self.address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_admit_anybody_are_rejected() {
        let tls = Tls::mutual("node.crt", "node.key", "ca.crt");
        let check = |tls: &Tls, names: &[&str]| {
            Admin::new("127.0.0.1:0", tls.clone(), names.iter().copied()).check()
        };
        assert!(matches!(check(&tls, &[]), Err(AdminError::NoNames)));
        assert!(matches!(check(&tls, &["alice", ""]), Err(AdminError::NoNames)));
        let trusting = Tls { trust: Trust::Anybody, ..tls };
        assert!(matches!(check(&trusting, &["alice"]), Err(AdminError::NoMutualTls)));
        assert!(matches!(Admin::plaintext("0.0.0.0:0").check(), Err(AdminError::NotLoopback(_))));
        assert!(Admin::plaintext("127.0.0.1:0").check().is_ok());
    }
}
