//! Checks whether a history is linearizable.
//!
//! It is if a single state machine could have given the same answers, with each operation taking
//! effect at one moment between its invocation and its return.
//!
//! Two checkers decide this. They share no code, so that a mistake in one of them shows:
//!
//! * [`witness`] takes the committed log as the order and verifies it, in one pass. A node claims
//!   more than clients can see, the index of each answer, so a witness that fails is a bug even
//!   if another order exists.
//! * [`search`] sees only what clients saw and looks for an order, after Wing and Gong with Lowe's
//!   memoization. [`windows`] decides the same question sweeping through time, in memory that does
//!   not grow with the length of the history.

mod part;
mod search;
#[cfg(test)]
mod tests;
mod windows;
mod witness;

pub use self::part::Verdict;
pub use self::search::search;
pub use self::windows::windows;
pub(crate) use self::witness::witness_with;
pub use self::witness::{LogCommand, witness};
