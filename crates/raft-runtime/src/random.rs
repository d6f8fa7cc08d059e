//! Random numbers of the system, for ids that no other node or history may have.

use crate::error::StartError;

pub(crate) fn random_u64() -> Result<u64, StartError> {
    getrandom::u64()
        .map_err(|error| StartError::System(format!("cannot get random numbers: {error}")))
}
