//! The files and directories of a disk, and what becomes of them when the power fails.
//!
//! * A name is durable only when its directory was synced. Syncing the file does not help, although
//!   it does on ext4, so a program that passes here relies on no such favour.
//! * Of names that changed since, any survive, in any order. To rename inside a directory is one
//!   change; to another directory it is two, so a file may be in both or in neither.
//! * Inode numbers are never reused, so that the kernel cannot confuse two files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::mem;

use fuser::Errno;

use super::content::{Content, SECTOR_BYTES};
use super::{Loss, Random};

/// The root directory, by the protocol of FUSE.
const ROOT: u64 = 1;

/// Everything on a disk.
#[derive(Debug)]
pub(super) struct Tree {
    nodes: BTreeMap<u64, Node>,
    last: u64,
}

/// An inode.
#[derive(Debug)]
pub(super) enum Node {
    File(Content),
    Directory(Names),
}

/// What is in a directory.
#[derive(Debug, Default)]
pub(super) struct Names {
    now: BTreeMap<OsString, u64>,
    durable: BTreeMap<OsString, u64>,
    /// What happened since the last sync, in order.
    pending: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Link(OsString, u64),
    Unlink(OsString),
    Rename(OsString, OsString, u64),
}

impl Tree {
    pub(super) fn new() -> Self {
        let nodes = BTreeMap::from([(ROOT, Node::Directory(Names::default()))]);
        Self { nodes, last: ROOT }
    }

    pub(super) fn node(&self, number: u64) -> Result<&Node, Errno> {
        self.nodes.get(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn file(&mut self, number: u64) -> Result<&mut Content, Errno> {
        match self.nodes.get_mut(&number) {
            Some(Node::File(content)) => Ok(content),
            Some(Node::Directory(_)) => Err(Errno::EISDIR),
            None => Err(Errno::ENOENT),
        }
    }

    fn directory(&mut self, number: u64) -> Result<&mut Names, Errno> {
        match self.nodes.get_mut(&number) {
            Some(Node::Directory(names)) => Ok(names),
            Some(Node::File(_)) => Err(Errno::ENOTDIR),
            None => Err(Errno::ENOENT),
        }
    }

    /// Names and numbers of what is in a directory.
    pub(super) fn list(&mut self, directory: u64) -> Result<Vec<(OsString, u64)>, Errno> {
        let names = self.directory(directory)?;
        Ok(names.now.iter().map(|(name, number)| (name.clone(), *number)).collect())
    }

    pub(super) fn look_up(&mut self, directory: u64, name: &OsStr) -> Result<u64, Errno> {
        self.directory(directory)?.now.get(name).copied().ok_or(Errno::ENOENT)
    }

    pub(super) fn create(&mut self, at: u64, name: &OsStr, node: Node) -> Result<u64, Errno> {
        let number = self.last + 1;
        let names = self.directory(at)?;
        if names.now.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        names.change(Change::Link(name.to_owned(), number));
        self.last = number;
        self.nodes.insert(number, node);
        Ok(number)
    }

    pub(super) fn remove(&mut self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.look_up(directory, name)?;
        if matches!(self.node(number)?, Node::Directory(names) if !names.now.is_empty()) {
            return Err(Errno::ENOTEMPTY);
        }
        self.directory(directory)?.change(Change::Unlink(name.to_owned()));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), Errno> {
        let number = self.look_up(from.0, from.1)?;
        let (old, new) = (from.1.to_owned(), to.1.to_owned());
        if from.0 == to.0 {
            self.directory(from.0)?.change(Change::Rename(old, new, number));
        } else {
            self.directory(to.0)?.change(Change::Link(new, number));
            self.directory(from.0)?.change(Change::Unlink(old));
        }
        Ok(())
    }

    /// Makes the names in a directory durable.
    pub(super) fn sync_names(&mut self, directory: u64) -> Result<(), Errno> {
        let names = self.directory(directory)?;
        names.durable.clone_from(&names.now);
        names.pending.clear();
        Ok(())
    }

    /// Loses everything pending, or a part of it.
    pub(super) fn lose_power(&mut self, random: &mut Random) -> Loss {
        let mut loss = Loss::default();
        for node in self.nodes.values_mut() {
            match node {
                Node::File(content) => loss.bytes += content.lose_power(random) * SECTOR_BYTES,
                Node::Directory(names) => loss.names += names.lose_power(random),
            }
        }
        self.forget_nameless();
        loss
    }

    /// Removes the inodes that no name leads to. No process has them open, because the power was
    /// off.
    fn forget_nameless(&mut self) {
        let (mut reached, mut ahead) = (BTreeSet::new(), vec![ROOT]);
        while let Some(number) = ahead.pop() {
            if reached.insert(number)
                && let Some(Node::Directory(names)) = self.nodes.get(&number)
            {
                ahead.extend(names.now.values());
            }
        }
        self.nodes.retain(|number, _| reached.contains(number));
    }
}

impl Names {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.now);
        self.pending.push(change);
    }

    /// Returns the number of lost changes.
    fn lose_power(&mut self, random: &mut Random) -> usize {
        let kept = random.kept();
        let mut lost = 0;
        for change in mem::take(&mut self.pending) {
            if random.chance(kept) {
                change.apply(&mut self.durable);
            } else {
                lost += 1;
            }
        }
        self.now.clone_from(&self.durable);
        lost
    }
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<OsString, u64>) {
        match self {
            Self::Link(name, number) => {
                names.insert(name.clone(), *number);
            }
            Self::Unlink(name) => {
                names.remove(name);
            }
            Self::Rename(from, to, number) => {
                // If the link to `from` was lost, that name may belong to another file by now.
                if names.get(from) == Some(number) {
                    names.remove(from);
                }
                names.insert(to.clone(), *number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(tree: &mut Tree, directory: u64) -> Vec<String> {
        let list = tree.list(directory).unwrap();
        list.into_iter().map(|(name, _)| name.into_string().unwrap()).collect()
    }

    fn file() -> Node {
        Node::File(Content::default())
    }

    /// A file that was synced itself is lost with its name, unless the directory was synced too.
    #[test]
    fn a_name_is_durable_with_its_directory() {
        let mut found = BTreeSet::new();
        for seed in 0..50 {
            let mut tree = Tree::new();
            tree.create(ROOT, OsStr::new("a"), file()).unwrap();
            tree.sync_names(ROOT).unwrap();
            let second = tree.create(ROOT, OsStr::new("b"), file()).unwrap();
            tree.file(second).unwrap().write(0, b"content");
            tree.file(second).unwrap().sync();
            tree.lose_power(&mut Random::new(seed));
            found.insert(names(&mut tree, ROOT).concat());
        }
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["a", "ab"]);
    }

    /// A name that replaces another leads to the old file or to the new one, never to none.
    #[test]
    fn a_rename_happens_or_does_not() {
        let mut found = BTreeSet::new();
        for seed in 0..50 {
            let mut tree = Tree::new();
            let old = tree.create(ROOT, OsStr::new("a"), file()).unwrap();
            tree.create(ROOT, OsStr::new("draft"), file()).unwrap();
            tree.sync_names(ROOT).unwrap();
            tree.rename((ROOT, OsStr::new("draft")), (ROOT, OsStr::new("a"))).unwrap();
            tree.lose_power(&mut Random::new(seed));
            let is_old = tree.look_up(ROOT, OsStr::new("a")).unwrap() == old;
            found.insert((is_old, names(&mut tree, ROOT).len()));
        }
        assert_eq!(found.into_iter().collect::<Vec<_>>(), [(false, 1), (true, 2)]);
    }

    /// What is in a directory goes with it, durable or not.
    #[test]
    fn a_directory_without_a_name_takes_its_files_along() {
        let lost = (0..50).map(|seed| {
            let mut tree = Tree::new();
            let directory = Node::Directory(Names::default());
            let directory = tree.create(ROOT, OsStr::new("d"), directory).unwrap();
            tree.create(directory, OsStr::new("a"), file()).unwrap();
            tree.sync_names(directory).unwrap();
            tree.lose_power(&mut Random::new(seed));
            (names(&mut tree, ROOT).len(), tree.nodes.len())
        });
        assert_eq!(lost.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>(), [(0, 1), (1, 3)]);
    }
}
