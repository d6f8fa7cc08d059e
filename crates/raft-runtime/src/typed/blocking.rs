//! Lets every method of a [`Database`](super::database::Database) wait for an async driver.
//!
//! The methods are synchronous, so an implementation that uses a driver such as `sqlx` calls
//! `Handle::current().block_on(future)`. That call works only on a thread that has a tokio runtime
//! and isn't running one of its tasks. The node's apply threads are like that, but they aren't the
//! only callers. For example, `open` first runs when the application starts the node, typically
//! from an async `main`, and `export` runs on the snapshot thread, which has no runtime.
//!
//! So every call of a database passes through [`allow_blocking`], which provides what the current
//! thread is missing.

use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread;

use raft_core::FatalError;
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};

use crate::driver::pool::{STACK_BYTES, is_pool_thread};

/// The runtime for calls outside the apply threads. It lasts as long as the process, because a
/// connection stops working when the runtime that opened it shuts down.
static RUNTIME: LazyLock<Result<Runtime, String>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("raft-database").enable_all();
    builder.build().map_err(|error| error.to_string())
});

/// Runs `work` where it may call `Handle::current().block_on`, and waits for its result.
pub(super) fn allow_blocking<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, FatalError> {
    if is_pool_thread() {
        return Ok(work());
    }
    let in_runtime = || {
        let _entered = enter_runtime()?;
        Ok(work())
    };
    if Handle::try_current().is_err() {
        return in_runtime();
    }
    // This thread may be running a task, and tokio has no way to ask. Such calls are rare, because
    // commands and reads use the apply threads.
    let span = tracing::Span::current();
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("raft-database".into()).stack_size(STACK_BYTES);
        let spawned = builder.spawn_scoped(scope, || span.in_scope(in_runtime));
        spawned
            .map_err(|error| no_thread(&error))?
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Drops a value that may hold a connection. A driver may spawn a task at that point, for example
/// to return the connection to its pool, and that panics on a thread without a runtime.
pub(super) fn drop_in_runtime<T>(value: T) {
    let _entered = Handle::try_current().is_err().then(enter_runtime);
    drop(value);
}

/// Makes `Handle::current` and `tokio::spawn` work on this thread while the guard exists.
fn enter_runtime() -> Result<EnterGuard<'static>, FatalError> {
    Ok(RUNTIME.as_ref().map_err(no_thread)?.enter())
}

fn no_thread(error: &impl std::fmt::Display) -> FatalError {
    FatalError::new(format!("cannot start a thread for the database: {error}"))
}
