//! Reads the settings of the administration port.
//!
//! They are stricter than those of the other ports. TLS needs a list of names, and plaintext has to
//! be requested even on a loopback address.

use raft_runtime::Tls;

use super::values::{Values, is_loopback};
use crate::admin::Admin;

/// The validated settings of the administration port.
#[derive(Clone, Debug)]
pub(crate) struct AdminSettings {
    address: String,
    advertised: Option<String>,
    /// `None` if the operator has asked for plaintext.
    tls: Option<Tls>,
    names: Vec<String>,
}

impl AdminSettings {
    /// Returns `None` if there is no administration port, or after recording a problem.
    pub(super) fn read(values: &mut Values<'_>) -> Option<Self> {
        let address = values.address("listen_admin")?;
        let advertised = values.address("advertise_admin");
        let files = ["cert", "key", "ca"].map(|kind| values.path(&format!("admin_{kind}_file")));
        let names = values.list("admin_allowed_names");
        let problem = match (values.is_on("admin_plaintext"), files) {
            (false, [Some(_), Some(_), Some(_)]) if names.is_empty() => {
                "admin_allowed_names is required; list the common names of the administrators' \
                 certificates"
            }
            (false, [Some(certificate), Some(key), Some(authorities)]) => {
                let tls = Some(Tls::mutual(certificate, key, authorities));
                return Some(Self { address, advertised, tls, names });
            }
            (false, _) => {
                "listen_admin needs TLS; set admin_cert_file, admin_key_file, admin_ca_file, and \
                 admin_allowed_names, or set admin_plaintext = true on a loopback address"
            }
            (true, _) if !is_loopback(&address) => {
                "admin_plaintext works only on a loopback address; use TLS, or set listen_admin to \
                 127.0.0.1:PORT"
            }
            (true, [None, None, None]) if names.is_empty() => {
                return Some(Self { address, advertised, tls: None, names });
            }
            (true, _) => "admin_plaintext contradicts the port's TLS settings; remove one of them",
        };
        values.problems.push(problem.to_owned());
        None
    }

    pub(super) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the port, which isn't open yet.
    pub(crate) fn port(&self) -> Admin {
        let port = match &self.tls {
            Some(tls) => Admin::new(&self.address, tls.clone(), &self.names),
            None => Admin::plaintext(&self.address),
        };
        match &self.advertised {
            Some(advertised) => port.with_advertised(advertised),
            None => port,
        }
    }
}
