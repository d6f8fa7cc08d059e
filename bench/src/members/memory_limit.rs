//! A limit of memory that includes the page cache, as that of a container does.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fs, io};

/// A cgroup below that of this process, until this is dropped.
#[derive(Debug)]
pub(super) struct MemoryLimit(PathBuf);

impl MemoryLimit {
    pub(super) fn new(bytes: u64) -> io::Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = |marker| groups.lines().find_map(|line| Some(line.split_once(marker)?.1));
        let (parent, file) = match own(":memory:") {
            Some(own) => (format!("/sys/fs/cgroup/memory{own}"), "memory.limit_in_bytes"),
            None => (format!("/sys/fs/cgroup{}", own("::").unwrap_or_default()), "memory.max"),
        };
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let group = Path::new(&parent).join(format!("raft-bench-{}-{number}", std::process::id()));
        fs::create_dir(&group)?;
        let limit = Self(group);
        fs::write(limit.0.join(file), bytes.to_string()).map(|()| limit)
    }

    /// Runs a program under this limit.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#])
            .arg(&self.0)
            .arg(program);
        command
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        // If a process is still in it, an empty group stays until the next boot.
        _ = fs::remove_dir(&self.0);
    }
}
