//! `RequestError` for refused requests, `DecodeError` for invalid bytes.
//!
//! * A refused request changes neither keys nor the revision.
//! * The variants of `RequestError` have etcd's names. The server maps them to codes and texts of
//!   gRPC.

use core::error::Error;
use core::fmt;

use crate::LEASE_TTL_MAX;

/// The reason why the store refuses a request. The store is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request, an operation or a compare has no key.
    #[error("the key is empty")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` was used with a key that does not exist, or an operation of
    /// a transaction is empty.
    #[error("the key does not exist")]
    KeyNotFound,
    /// `ignore_value` together with a value.
    #[error("ignore_value is set, but a value is given")]
    ValueProvided,
    /// `ignore_lease` together with a lease.
    #[error("ignore_lease is set, but a lease is given")]
    LeaseProvided,
    /// The transaction exceeds [`Limits`](crate::Limits), or is nested deeper than
    /// [`TXN_DEPTH_MAX`](crate::TXN_DEPTH_MAX).
    #[error("too many operations in one transaction")]
    TooManyOps,
    /// The transaction writes a key twice: two puts, or a put and a delete.
    #[error("the transaction writes one key twice")]
    DuplicateKey,
    /// Unknown sort order or sort target.
    #[error("unknown sort order or sort target")]
    InvalidSortOption,
    /// The revision was compacted.
    #[error("revision {requested} is compacted, the oldest is {compacted}")]
    Compacted {
        /// The requested revision.
        requested: i64,
        /// The oldest revision that can be read; -1 if the store was never compacted.
        compacted: i64,
    },
    /// The revision is higher than the current one.
    #[error("revision {requested} is in the future, the newest is {current}")]
    FutureRevision {
        /// The requested revision.
        requested: i64,
        /// The newest revision.
        current: i64,
    },
    /// The lease does not exist.
    #[error("lease {lease} does not exist")]
    LeaseNotFound {
        /// The id of the lease.
        lease: i64,
    },
    /// A transaction that writes was sent as a query.
    #[error("a query cannot write: propose the transaction as a command")]
    WriteInQuery,
    /// The command or query cannot be decoded.
    #[error("cannot decode the request")]
    Unreadable,
    /// A lease with this id exists already.
    #[error("lease {lease} exists already")]
    LeaseExists {
        /// The id of the lease.
        lease: i64,
    },
    /// The time to live exceeds [`LEASE_TTL_MAX`].
    #[error("lease TTL of {ttl} s exceeds the limit of {LEASE_TTL_MAX} s")]
    LeaseTtlTooLarge {
        /// The requested time to live, in seconds.
        ttl: i64,
    },
    /// The user has no permission, or a change of users and roles is invalid.
    #[error("{0}")]
    Auth(AuthError),
}

impl From<AuthError> for RequestError {
    fn from(error: AuthError) -> Self {
        Self::Auth(error)
    }
}

/// Declares the errors, each with its number in encoded answers and its text.
macro_rules! auth_errors {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $text:literal;)*) => {
        /// The reason why a user has no access, or why a change of users and roles is refused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum AuthError {
            $($(#[$doc])* $name,)*
        }

        impl AuthError {
            /// All errors.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The number of the error in an encoded answer.
            pub(crate) fn code(self) -> u8 {
                match self {
                    $(Self::$name => $code,)*
                }
            }
        }

        impl fmt::Display for AuthError {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(match self {
                    $(Self::$name => $text,)*
                })
            }
        }
    };
}

auth_errors! {
    /// Authentication needs a user `root`.
    RootUserNotExist = 1, "the user root does not exist";
    /// Authentication needs a user `root` with the role `root`.
    RootRoleNotExist = 2, "the user root does not have the role root";
    /// The user exists already.
    UserAlreadyExist = 3, "the user exists already";
    /// The user name is missing.
    UserEmpty = 4, "the user name is empty";
    /// The user does not exist.
    UserNotFound = 5, "the user does not exist";
    /// The role exists already.
    RoleAlreadyExist = 6, "the role exists already";
    /// The role does not exist.
    RoleNotFound = 7, "the role does not exist";
    /// The role name is missing.
    RoleEmpty = 8, "the role name is empty";
    /// The user has no permission.
    PermissionDenied = 9, "permission denied";
    /// The user does not have the role.
    RoleNotGranted = 10, "the user does not have the role";
    /// The role does not have the permission.
    PermissionNotGranted = 11, "the role does not have the permission";
    /// The change would lock out all users, or the range of a permission is empty.
    InvalidAuthMgmt = 12, "invalid change of users or roles";
    /// Users or roles changed after the user was authenticated. The request was not executed.
    AuthOldRevision = 13, "users or roles changed since the user was authenticated";
}

impl Error for AuthError {}

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes have an unsupported format version.
    #[error("format version {found}, this build reads up to {known}")]
    UnknownVersion {
        /// The version in the bytes.
        found: u8,
        /// The newest version this build reads.
        known: u8,
    },
    /// The bytes contain an unknown kind.
    #[error("unknown kind {found} of {what}")]
    UnknownKind {
        /// The item that has the kind.
        what: &'static str,
        /// The kind in the bytes.
        found: u8,
    },
    /// The bytes are truncated.
    #[error("byte {at}: expected {needed} more, but {left} bytes are left")]
    Truncated {
        /// The offset in bytes.
        at: usize,
        /// The announced number of bytes or list items.
        needed: u64,
        /// The number of remaining bytes.
        left: usize,
    },
    /// The bytes are not a valid encoding.
    #[error("byte {at}: {what}")]
    Malformed {
        /// The offset in bytes.
        at: usize,
        /// The error at this offset.
        what: &'static str,
    },
    /// Transactions are nested deeper than [`TXN_DEPTH_MAX`](crate::TXN_DEPTH_MAX).
    #[error("transactions nested deeper than {max}")]
    TooDeep {
        /// The maximum nesting.
        max: usize,
    },
}
