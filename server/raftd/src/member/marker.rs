//! Flags that a member keeps across restarts, each as an empty file in its data directory.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

pub(crate) use raft_process::data_dir::set_marker as write;
use tokio::task::spawn_blocking;

/// The member has caught up with its cluster at least once.
pub(crate) const CAUGHT_UP: &str = "CAUGHT_UP";

/// The data of the member differs from that of the others.
pub(crate) const CORRUPT: &str = "CORRUPT";

/// Another member's data differs, and no majority has shown whose is right.
pub(crate) const DISPUTED: &str = "DISPUTED";

/// The member has learned that its cluster exists, so its flags no longer decide its ids. The
/// file may list addresses of that cluster.
pub(crate) const JOINED: &str = "JOINED";

/// The previous start had `--force-new-cluster`, so the flag doesn't act again. The file
/// lists the former members until the new cluster has looked for a rival among them.
pub(crate) const FORCED: &str = "FORCED";

/// The member has switched to keeping its large values in files, and doesn't switch back by itself.
pub(crate) const VALUE_FILES: &str = "VALUE_FILES";

/// The data comes from `--restore-if-empty`. The file names the backups that were restored.
pub(crate) const RESTORED_FROM: &str = "RESTORED_FROM";

/// While the member was empty, the later members that the file lists have shown that they had data.
pub(crate) const HOLDERS: &str = "HOLDERS";

/// One such flag, with its value in memory.
#[derive(Debug)]
pub(crate) struct Marker {
    directory: PathBuf,
    name: &'static str,
    is_set: AtomicBool,
}

impl Marker {
    /// Reads a marker.
    pub(crate) fn read(directory: &Path, name: &'static str) -> Self {
        let is_set = AtomicBool::new(directory.join(name).exists());
        Self { directory: directory.to_owned(), name, is_set }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    pub(crate) fn text(&self) -> String {
        fs::read_to_string(self.directory.join(self.name)).unwrap_or_default()
    }

    /// Replaces the text of a marker that is set, unless the new one is empty. The marker holds
    /// without it, so an error is ignored.
    pub(crate) fn set_text(&self, text: &str) {
        if self.is_set() && !text.is_empty() && text != self.text() {
            _ = fs::write(self.directory.join(self.name), text);
        }
    }

    /// Sets or clears the marker at once, and waits until the change is durable. An error of the
    /// disk is only logged, because the value in memory holds for this process anyway.
    pub(crate) async fn set(&self, is_set: bool) {
        self.is_set.store(is_set, Ordering::Release);
        let (directory, name) = (self.directory.clone(), self.name);
        if let Ok(Err(error)) = spawn_blocking(move || write(&directory, name, is_set)).await {
            let path = self.directory.join(name);
            tracing::error!(
                path = %path.display(),
                %error,
                "cannot {} this file; do so manually before you restart the member",
                if is_set { "create" } else { "remove" }
            );
        }
    }
}

/// Removes the markers that an earlier log has left in a directory, before a new log begins there.
pub(crate) fn remove_all(directory: &Path) -> io::Result<()> {
    [CAUGHT_UP, CORRUPT, DISPUTED, VALUE_FILES]
        .into_iter()
        .try_for_each(|name| write(directory, name, false))
}
