//! `View`: what a member knows of the files of its history, and what can be restored from them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tail;
use crate::chain::{Chains, agree};
use crate::seal::{File, Key};

#[derive(Debug, Default)]
pub(super) struct View {
    /// The fingerprint of the present recipients, and whether there are any.
    pub(super) keys: (u64, bool),
    /// All full backups, and the commands from the entry `from` on.
    pub(super) known: BTreeMap<Key, Known>,
    /// `None` before the first list.
    pub(super) from: Option<u64>,
    /// The last entry that a list has ever shown in a file of another process.
    pub(super) found_until: u64,
    /// The full backup that this member is writing.
    pub(super) planned: Option<File>,
    /// The files of the newest state that the present keys restore, from its full backup on.
    pub(super) way: Vec<File>,
    /// Whether a restore would meet a damaged file before it finds that way.
    pub(super) is_marred: bool,
    /// The files after which commands are lacking, oldest first.
    pub(super) loose_ends: Vec<File>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    pub(super) file: File,
    pub(super) past: Past,
    pub(super) seen_at: u64,
    /// When this process has last read it.
    pub(super) read_at: Option<u64>,
    /// The checksum and the size by its seal, or else by its first reading.
    pub(super) stored: Option<[u64; 2]>,
    /// The reads that have failed in a row.
    pub(super) strikes: u8,
    /// Whether this member has written it since its last list began.
    pub(super) is_new: bool,
}

/// A file counts as damaged after this many strikes.
pub(super) const STRIKES_MAX: u8 = 3;

/// Whose commands a file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// This member has not applied them yet.
    Ahead,
    /// It is catching up to see whether they are committed.
    Asked,
    /// They were not committed, though this cluster may yet commit the very same.
    Uncommitted,
    /// They are older than its tail.
    Unknown,
    Own,
    Foreign,
}

impl Known {
    pub(super) fn new(file: File, now: u64) -> Self {
        let stored = file.seal.map(|seal| seal.stored);
        Self {
            file,
            stored,
            past: Past::Ahead,
            seen_at: now,
            read_at: None,
            strikes: 0,
            is_new: false,
        }
    }

    pub(super) const fn is_ahead(&self) -> bool {
        matches!(self.past, Past::Ahead | Past::Asked)
    }

    fn is_intact(&self) -> bool {
        self.file.looks_whole() && self.strikes < STRIKES_MAX
    }

    /// Whether the file has been read back, and nothing since speaks against it.
    pub(super) fn is_sound(&self) -> bool {
        self.is_intact() && (self.file.seal.is_some() || self.file.is_unchained())
    }
}

impl View {
    pub(super) fn new(keys: (u64, bool)) -> Self {
        Self { keys, ..Self::default() }
    }

    pub(super) fn files(&self) -> impl DoubleEndedIterator<Item = &File> + Clone {
        self.known.values().map(|known| &known.file)
    }

    pub(super) fn fulls(&self) -> impl DoubleEndedIterator<Item = &Known> + Clone {
        self.known.values().filter(|known| known.file.is_full())
    }

    pub(super) fn has(&self, past: Past) -> bool {
        self.known.values().any(|known| known.past == past)
    }

    /// A file of another cluster. A follower cannot leave the history, so it minds only those that
    /// a restore of the newest state could meet.
    pub(super) fn foreign(&self, leads: bool) -> Option<&File> {
        let from = self.way.first().filter(|_| !leads).map_or(0, File::index);
        let all =
            self.known.values().filter(|it| matches!(it.past, Past::Foreign | Past::Uncommitted));
        all.map(|known| &known.file).find(|file| file.index() >= from)
    }

    pub(super) fn rename(&mut self, past: Past, to: Past) {
        self.known.values_mut().filter(|it| it.past == past).for_each(|it| it.past = to);
    }

    /// Whether a file is for the present keys. Version 0.2 tells only whether it is encrypted.
    pub(super) fn has_keys(&self, file: &File) -> bool {
        file.piece.is_encrypted == self.keys.1 && file.seal.is_none_or(|it| it.keys == self.keys.0)
    }

    /// The first file after the way that is for other keys.
    pub(super) fn with_other_keys(&self) -> Option<&Known> {
        let end = self.way.last().map(File::index);
        let mut later = self.known.values().filter(|known| Some(known.file.index()) > end);
        later.find(|known| !self.has_keys(&known.file))
    }

    /// Whether a file is absent or damaged by each of its seals.
    pub(super) fn is_lost(&self, file: &File) -> bool {
        let is_intact = |known: &Known| known.file.has_name_of(file) && known.is_intact();
        !self.known.get(&file.key()).is_some_and(is_intact) && !self.known.values().any(is_intact)
    }

    pub(super) fn is_good(&self, known: &Known) -> bool {
        known.is_sound() && self.has_keys(&known.file)
    }

    /// Whether a good full backup is of entries that this member has applied.
    pub(super) fn has_known_base(&self) -> bool {
        self.fulls().any(|it| matches!(it.past, Past::Own | Past::Unknown) && self.is_good(it))
    }

    /// The entry from which on the commands matter: that of the good full backup before the last,
    /// because the log may not have reached the last one yet.
    pub(super) fn wanted_from(&self) -> u64 {
        let good = self.fulls().rev().filter(|it| self.is_good(it)).take(2).last();
        good.or_else(|| self.fulls().next_back()).map_or(u64::MAX, |known| known.file.index())
    }

    /// Takes a list of the commands from an entry on. Older ones stay known if it `is_partial`.
    pub(super) fn listed(&mut self, (from, files): (u64, Vec<File>), is_partial: bool, now: u64) {
        let before = std::mem::take(&mut self.known);
        for file in files {
            let mut seen = before.values().rev().map(|it| &it.file).chain(&self.planned);
            let is_new = file.index() > self.found_until && !before.contains_key(&file.key());
            if is_new && !seen.any(|it| it.has_name_of(&file)) {
                self.found_until = file.index();
            }
            let known = before.get(&file.key()).copied().unwrap_or_else(|| Known::new(file, now));
            self.known.insert(file.key(), Known { file, ..known });
        }
        let is_older = |file: &File| is_partial && !file.is_full() && file.index() < from;
        before
            .into_values()
            .filter(|it| it.is_new || is_older(&it.file))
            .for_each(|it| self.add(it));
        self.from = self.from.filter(|_| is_partial).or(Some(from));
    }

    pub(super) fn add(&mut self, known: Known) {
        self.known.remove(&File::unsealed(known.file.piece).key());
        self.known.insert(known.file.key(), known);
    }

    pub(super) fn drop_plan(&mut self) {
        if self.planned.take().is_some() {
            self.assess();
        }
    }

    /// Compares new files with the commands that this member has applied.
    pub(super) fn compare(&mut self, tail: &Tail, applied: u64) {
        let (applied, mut proven) = (applied.max(tail.last_index()), None);
        for known in self.known.values_mut().rev() {
            let file = &known.file;
            if proven == Some((file.index(), file.link[1])) {
                known.past = Past::Own;
            } else if matches!(known.past, Past::Ahead | Past::Asked | Past::Uncommitted)
                && file.index() <= applied
            {
                known.past = past_of(file, tail);
            }
            if known.past == Past::Own && file.link[0] != 0 {
                proven = file.piece.after.map(|after| (after, file.link[0]));
            }
        }
    }

    /// Finds the way and the loose ends anew.
    pub(super) fn assess(&mut self) {
        let from = self.from.unwrap_or(0);
        // The first full backup of version 0.2 has the name of one whose seal is not written yet.
        let unchained = self.files().filter(|file| file.is_unchained());
        let continued: BTreeSet<u64> = unchained.filter_map(|file| file.piece.after).collect();
        let usable =
            self.known.values().filter(|it| it.is_sound() || it.file.is_full() && it.is_intact());
        let mut files: Vec<File> = usable.map(|it| it.file).chain(self.planned).collect();
        files.retain(|file| file.index() >= from);
        files.sort_by_key(File::key);
        let is_good = |file: &File| {
            self.has_keys(file)
                && (file.seal.is_some() || file.is_unchained() || continued.contains(&file.index()))
        };
        let way = Chains::new(&files, |it| is_good(it) && Some(*it) != self.planned).newest();
        let mut ends = Chains::new(&files, is_good).loose_ends();
        ends.extend(Chains::new(&files, |_| true).loose_ends());
        ends.sort_by_key(File::index);
        let all: Vec<File> = self.files().filter(|it| it.index() >= from).copied().collect();
        let tried = Chains::new(&all, |file| !file.is_missing && self.has_keys(file)).newest();
        self.is_marred = tried.last().map(File::index) == way.last().map(File::index)
            && tried.iter().any(|file| self.is_lost(file));
        (self.way, self.loose_ends) = (way, ends);
    }
}

/// Whose commands a file has whose last entry this member has applied.
fn past_of(file: &File, tail: &Tail) -> Past {
    let (end, hash) = (file.piece.end, file.link[1]);
    let Some(own) = tail.mark_at(end.index) else {
        let is_later = tail.mark_at(u64::MAX).is_some_and(|now| now.at.revision < end.revision);
        return if is_later { Past::Foreign } else { Past::Unknown };
    };
    let check = file.seal.map_or(end.check, |seal| seal.check);
    let is_same = own.at.revision == end.revision
        && agree(own.hash, hash)
        && agree(own.at.check.into(), check.into())
        && (file.is_full() || own.hash == 0 || own.at.index == end.index);
    if is_same { Past::Own } else { Past::Foreign }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::tests::{file, for_other_keys};

    fn view(files: &[File]) -> View {
        let mut view = View::default();
        view.listed((0, files.to_vec()), false, 0);
        view.assess();
        view
    }

    #[test]
    fn only_a_leader_minds_a_foreign_file_before_the_newest_full_backup() {
        let mut view = view(&[file(None, 1), file(None, 2)]);
        view.known.values_mut().next().unwrap().past = Past::Foreign;
        assert_eq!([true, false].map(|leads| view.foreign(leads).is_some()), [true, false]);
    }

    #[test]
    fn a_file_is_whole_if_one_of_its_seals_says_so() {
        let earlier = File { is_missing: true, link: [0, 9], ..file(None, 1) };
        assert!(!view(&[earlier, file(None, 1)]).is_lost(&earlier));
    }

    #[test]
    fn a_full_backup_that_is_gone_or_for_other_keys_is_no_base_and_in_no_way() {
        let gone = File { is_missing: true, ..file(None, 3) };
        for other in [gone, for_other_keys(file(None, 3))] {
            let view = view(&[file(None, 1), file(None, 2), file(Some(2), 3), other]);
            assert_eq!((view.wanted_from(), view.is_marred), (1, false));
        }
    }

    #[test]
    fn only_a_file_after_the_newest_state_counts_as_one_for_other_keys() {
        let is_locked = |index| {
            view(&[file(None, 2), for_other_keys(file(Some(1), index))]).with_other_keys().is_some()
        };
        assert_eq!([2, 3].map(is_locked), [false, true]);
    }

    #[test]
    fn a_list_makes_a_member_forget_the_files_that_it_should_have_shown() {
        for (is_partial, left) in [(true, vec![2]), (false, vec![])] {
            let mut view = view(&[file(None, 1), file(Some(1), 2), file(Some(2), 3)]);
            view.listed((3, Vec::new()), is_partial, 0);
            assert_eq!(view.files().map(File::index).collect::<Vec<_>>(), left);
        }
    }

    #[test]
    fn an_own_file_vouches_for_those_before_it_and_later_ones_wait() {
        for (hash, expected) in [
            (2, [Past::Own, Past::Own, Past::Ahead]),
            (9, [Past::Unknown, Past::Foreign, Past::Ahead]),
        ] {
            let (mut view, tail) =
                (view(&[file(None, 1), file(Some(1), 2), file(Some(2), 3)]), Tail::new(0, 0));
            tail.restore(0, 0, &[2, hash].map(u64::to_le_bytes).concat());
            view.compare(&tail, 2);
            assert_eq!(view.known.values().map(|it| it.past).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_log_that_ends_with_an_entry_without_a_command_is_foreign_unless_that_may_be_a_seed() {
        let (tail, unhashed) = (Tail::new(0, 0), |after| File { link: [0; 2], ..file(after, 2) });
        assert_eq!(past_of(&unhashed(Some(1)), &tail), Past::Own);
        tail.push_seed(1, 0, 0, b"seed");
        assert_eq!(
            [None, Some(1)].map(|it| past_of(&unhashed(it), &tail)),
            [Past::Own, Past::Foreign]
        );
    }
}
