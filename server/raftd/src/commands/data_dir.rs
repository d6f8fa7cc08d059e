//! What `raftd` adds to [`raft_process::data_dir`]: its files, etcd's data, and the log's place.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use raft_process::data_dir::{Layout, is_of_system, list, log_files};

use crate::commands::guard::{GUARD, is_only_guard, keep_etcd_out};
use crate::member::cluster::remembered::{self, NAME, TOKEN};
use crate::member::marker::{
    CAUGHT_UP, CORRUPT, DISPUTED, FORCED, HOLDERS, JOINED, RESTORED_FROM, VALUE_FILES,
};
use crate::shell::quote_path;

/// The directory of the self-signed certificates.
pub(crate) const FIXTURES: &str = "fixtures";

/// What `raftd` adds to the files of the storage.
pub(crate) const LAYOUT: Layout = Layout {
    marker: "RESTORING",
    of_data: &[
        "member/snap",
        "member/wal",
        CAUGHT_UP,
        VALUE_FILES,
        CORRUPT,
        DISPUTED,
        JOINED,
        HOLDERS,
        RESTORED_FROM,
    ],
    // The choice of a survivor ends a dispute, so `DISPUTED` isn't copied.
    copied: &[CORRUPT, VALUE_FILES],
    of_member: &[NAME, TOKEN, FORCED],
    kept: &[GUARD, FIXTURES, LOG_OWNER],
    is_foreign,
    guard: keep_etcd_out,
};

/// Whether an entry of a data directory has etcd's data, or links to another member's log.
fn is_foreign(entry: &Path) -> bool {
    let directory = entry.parent().unwrap_or(entry);
    (entry.ends_with(GUARD) && !is_only_guard(directory))
        || (entry.ends_with("wal") && other_log_owner(directory).is_some())
}

/// Whether a member of etcd keeps its data here, and none of raftd does: an empty store beside it
/// would look to clients as if everything was deleted.
pub(crate) fn is_etcds(directory: &Path) -> bool {
    has_data_of_etcd(directory) && !directory.join("SUPER").exists()
}

/// Whether both etcd and raftd have kept data here. Each may have writes that the other lacks, and
/// only the operator knows which of them count.
pub(crate) fn is_mixed(directory: &Path) -> bool {
    has_data_of_etcd(directory) && directory.join("SUPER").exists()
}

/// Another data directory directly above or inside this one. The operator has probably meant that
/// one, as after a restore into the wrong level.
pub(crate) fn nested_with(directory: &Path) -> Option<PathBuf> {
    let directory = std::path::absolute(directory).ok()?;
    let mut inside = list(&directory).unwrap_or_default();
    // File systems keep their snapshots under names such as `.zfs`.
    inside.retain(|path| !path.file_name().unwrap_or_default().to_string_lossy().starts_with('.'));
    if let Some(of_etcd) = inside.iter().find(|other| has_data_of_etcd(other)) {
        return Some(of_etcd.clone());
    }
    let mut near = directory.parent().map(Path::to_path_buf).into_iter().chain(inside);
    near.find(|other| match fs::metadata(other.join("SUPER")) {
        Ok(found) => found.is_file(),
        Err(error) => {
            // Volumes often have private directories of root, so this can't stop a first start.
            if error.kind() == io::ErrorKind::PermissionDenied && !is_of_system(other) {
                let path = other.display();
                tracing::warn!(%path, "cannot read this directory; assuming that it has no data");
            }
            false
        }
    })
}

fn has_data_of_etcd(directory: &Path) -> bool {
    ["snap", "wal"].iter().any(|name| directory.join(GUARD).join(name).is_dir())
}

/// Places the log of a member in another directory, for example on a faster disk: `wal` in the data
/// directory becomes a link to it. So all commands find the log, also without the flag.
pub(crate) fn link_log(directory: &Path, log: &Path) -> io::Result<()> {
    let create = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
    create(directory)?;
    create(log)?;
    let (link, target) = (directory.join("wal"), log.canonicalize()?);
    match link.canonicalize() {
        Ok(found) if found == target => return Ok(()),
        Ok(_) => release_log(&link, &target)?,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Err(_) if link.is_symlink() => release_log(&link, &target)?,
        Err(_) => {}
    }
    symlink(&target, &link)?;
    // The log syncs its own directory, but not the one above.
    target.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// Where a data directory had its log before a start that may call [`link_log`].
#[derive(Debug)]
pub(crate) enum LogPlace {
    Missing,
    Inside,
    Linked(PathBuf),
}

impl LogPlace {
    pub(crate) fn of(directory: &Path) -> Self {
        let log = directory.join("wal");
        let unlinked = |_| if log.exists() { Self::Inside } else { Self::Missing };
        fs::read_link(&log).map_or_else(unlinked, Self::Linked)
    }

    /// Takes back what [`link_log`] has done, unless the new log has changed since it was copied.
    pub(crate) fn put_back(&self, directory: &Path) -> io::Result<()> {
        let link = directory.join("wal");
        let Ok(target) = fs::read_link(&link) else { return Ok(()) };
        let old = match self {
            Self::Missing => return fs::remove_file(link),
            Self::Linked(previous) if *previous == target => return Ok(()),
            Self::Linked(previous) => directory.join(previous),
            Self::Inside => link.with_extension("old"),
        };
        let old_files = log_files(&old)?;
        if !old_files.is_empty() && !are_copies(&old_files, &log_files(&link)?)? {
            return Ok(());
        }
        fs::remove_file(&link)?;
        match self {
            Self::Linked(previous) => symlink(previous, link),
            Self::Inside if old.exists() => fs::rename(old, link),
            Self::Inside | Self::Missing => DirBuilder::new().mode(0o700).create(link),
        }
    }
}

/// The file in a separate log directory that names the data directory which uses it.
pub(crate) const LOG_OWNER: &str = "DATA_DIR";

/// Records that a log outside of this data directory belongs to it. A copy of the directory has the
/// same link, and would write into the original's log, so it fails while the original exists.
pub(crate) fn claim_log(directory: &Path) -> io::Result<()> {
    let link = directory.join("wal");
    if !link.is_symlink() {
        return Ok(());
    }
    if let Some(owner) = other_log_owner(directory) {
        return Err(io::Error::other(format!(
            "this log belongs to the data directory {}, and a copy of that directory cannot share \
             it; if you moved the member here permanently, run: rm {}",
            owner.display(),
            quote_path(&owner.join("wal"))
        )));
    }
    // The member must be able to start on a full disk.
    _ = remembered::write(&link, LOG_OWNER, &directory.canonicalize()?.to_string_lossy());
    Ok(())
}

/// Returns the other data directory that uses the log which this one links to.
fn other_log_owner(directory: &Path) -> Option<PathBuf> {
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let link = directory.join("wal");
    let owner = PathBuf::from(remembered::read(&link, LOG_OWNER)?);
    (id(&owner) != id(directory) && id(&owner.join("wal")) == id(&link)).then_some(owner)
}

/// Removes `wal` from a data directory, if the operator has moved or copied the log to `target`.
fn release_log(link: &Path, target: &Path) -> io::Result<()> {
    let (old, new) = (log_files(link)?, log_files(target)?);
    let place = fs::read_link(link).unwrap_or_else(|_| link.to_owned());
    let aside = link.with_extension("old");
    let (from, to) = (quote_path(&place), quote_path(target));
    let problem = if new.is_empty() && !link.exists() {
        format!(
            "this member's log was in {from}, which is missing; mount or restore that directory"
        )
    } else if new.is_empty() && !old.is_empty() {
        // A failed start removes the directory again. The copy gives it the owner of the log.
        format!(
            "this member's log is still in {from}; to copy it, run: mkdir -p {to} && cp -a \
             {from}/. {to}"
        )
    } else if !old.is_empty() && !are_copies(&old, &new)? {
        let (link, aside) = (quote_path(link), quote_path(&aside));
        format!(
            "{from} and {to} have different logs; if {to} has the up-to-date log, run: mv {link} \
             {aside}"
        )
    } else if link.is_symlink() {
        return fs::remove_file(link);
    } else {
        return fs::remove_dir(link).or_else(|_| fs::rename(link, aside));
    };
    Err(io::Error::other(problem))
}

fn are_copies(old: &[PathBuf], new: &[PathBuf]) -> io::Result<bool> {
    for (old, new) in old.iter().zip(new) {
        if old.file_name() != new.file_name() || fs::read(old)? != fs::read(new)? {
            return Ok(false);
        }
    }
    Ok(old.len() == new.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later starts find the log where it was placed. One that is elsewhere is not left behind.
    #[test]
    fn the_log_may_have_a_directory_of_its_own() {
        let root = tempfile::tempdir().unwrap();
        let (data, log) = (root.path().join("data"), root.path().join("fast/log"));
        link_log(&data, &log).unwrap();
        fs::write(data.join("wal/1.wal"), "").unwrap();
        link_log(&data, &log).unwrap();
        assert!(log.join("1.wal").exists());
        assert_eq!(log.metadata().unwrap().mode() & 0o777, 0o700);
        let error = link_log(&data, &root.path().join("other")).unwrap_err().to_string();
        assert!(error.starts_with("this member's log is still in "), "{error}");

        let old = root.path().join("old");
        fs::create_dir_all(old.join("wal")).unwrap();
        link_log(&old, &root.path().join("other")).unwrap();
        fs::remove_file(old.join("wal")).unwrap();
        fs::create_dir(old.join("wal")).unwrap();
        fs::write(old.join("wal/1.wal"), "").unwrap();
        link_log(&old, &root.path().join("other")).unwrap_err();
        assert!(old.join("wal/1.wal").exists());
    }

    #[test]
    fn a_log_that_was_moved_or_copied_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let [data, copied, moved, stale] =
            ["data", "copied", "moved", "stale"].map(|name| root.path().join(name));
        for (log, text) in [(&data.join("wal"), "now"), (&copied, "now"), (&stale, "old")] {
            fs::create_dir_all(log).unwrap();
            fs::write(log.join("1.wal"), text).unwrap();
        }
        link_log(&data, &copied).unwrap();
        fs::rename(&copied, &moved).unwrap();
        let error = link_log(&data, &root.path().join("unmounted")).unwrap_err().to_string();
        assert!(error.contains("which is missing"), "{error}");
        link_log(&data, &moved).unwrap();
        assert_eq!(data.join("wal").canonicalize().unwrap(), moved.canonicalize().unwrap());
        let error = link_log(&data, &stale).unwrap_err().to_string();
        assert!(error.contains("have different logs"), "{error}");
    }

    #[test]
    fn a_new_place_of_the_log_is_taken_back_unless_the_log_has_changed_there() {
        for (old, text, is_taken_back) in
            [("data/wal", "copied", true), ("old", "copied", true), ("old", "newer", false)]
        {
            let root = tempfile::tempdir().unwrap();
            let [data, old, new] = ["data", old, "new"].map(|name| root.path().join(name));
            for log in [&old, &new] {
                fs::create_dir_all(log).unwrap();
                fs::write(log.join("1.wal"), "copied").unwrap();
            }
            link_log(&data, &old).unwrap();
            let place = LogPlace::of(&data);
            link_log(&data, &new).unwrap();
            fs::write(new.join("1.wal"), text).unwrap();
            place.put_back(&data).unwrap();
            let expected = if is_taken_back { old } else { new };
            assert_eq!(data.join("wal").canonicalize().unwrap(), expected.canonicalize().unwrap());
        }
    }

    #[test]
    fn a_second_data_directory_gets_a_log_only_when_the_first_has_given_it_up() {
        let root = tempfile::tempdir().unwrap();
        let [original, copy, log] = ["original", "copy", "log"].map(|name| root.path().join(name));
        for directory in [&original, &copy] {
            link_log(directory, &log).unwrap();
        }
        claim_log(&original).unwrap();
        let error = claim_log(&copy).unwrap_err().to_string();
        assert!(error.ends_with("original/wal"), "{error}");
        claim_log(&original).unwrap();
        fs::remove_file(original.join("wal")).unwrap();
        claim_log(&copy).unwrap();
    }

    #[test]
    fn data_of_etcd_one_level_below_is_seen() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("default/member/snap")).unwrap();
        assert_eq!(nested_with(root.path()), Some(root.path().join("default")));
    }

    #[test]
    fn a_directory_of_etcd_is_known() {
        let root = tempfile::tempdir().unwrap();
        assert!(!is_etcds(root.path()));
        fs::create_dir_all(root.path().join("member/snap")).unwrap();
        assert!(is_etcds(root.path()));
        fs::write(root.path().join("SUPER"), "").unwrap();
        assert!(!is_etcds(root.path()) && is_mixed(root.path()));
    }
}
