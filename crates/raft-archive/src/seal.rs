//! `Seal`: what a writer says of a file that it has read back. It is the name of a second, small
//! file, so that a member learns it from a list and without a private key.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::{Piece, Position};

pub(crate) const SEAL_FOLDER: &str = "seal";

/// The file among the seals by which a cluster says that it has left the history to another.
pub(crate) const SHARED: &str = "shared";

/// Each copy of a file is named a millisecond later, and there are fewer than this.
pub(crate) const COPIES_MAX: u64 = 100;

/// A file of a history, as the lists of the store show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) piece: Piece,
    /// The chain hashes before and after its commands; zero if unknown.
    pub(crate) link: [u64; 2],
    pub(crate) seal: Option<Seal>,
    /// Whether only its seal is left.
    pub(crate) is_missing: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seal {
    /// The fingerprint of the recipients.
    pub(crate) keys: u64,
    /// The checksum and the number of the stored bytes.
    pub(crate) stored: [u64; 2],
    /// The checksum of the last command, for a member that lacks the chain hash.
    pub(crate) check: u32,
    /// The milliseconds by which the time in the name is ahead of the writer's clock.
    pub(crate) raised: u64,
    /// The milliseconds by which half of the clocks were later.
    pub(crate) early: u64,
    /// From and to how many milliseconds before its end the writer may have applied commands late.
    pub(crate) late: [u64; 2],
    /// The writer of a full backup had known those up to this entry for so many milliseconds.
    pub(crate) waited: [u64; 2],
    /// The retention of that writer: its count, and its age in milliseconds.
    pub(crate) kept: [u64; 2],
}

/// Sorts files by their last entry. Among equals, the best one to restore from comes last.
pub(crate) type Key = (u64, bool, bool, u64, Option<u64>, i64, bool, Option<[[u64; 2]; 2]>);

impl File {
    pub(crate) const fn unsealed(piece: Piece) -> Self {
        Self { piece, link: [0; 2], seal: None, is_missing: false }
    }

    pub(crate) const fn index(&self) -> u64 {
        self.piece.end.index
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.piece.after.is_none()
    }

    /// Whether its name shows that it is of version 0.2, which joins files by their indexes.
    pub(crate) const fn is_unchained(&self) -> bool {
        self.piece.end.check != 0
    }

    /// Whether it is there, with a size that can be right.
    pub(crate) fn looks_whole(&self) -> bool {
        let bytes = self.piece.bytes;
        !self.is_missing && self.seal.map_or(bytes > 0, |seal| seal.stored[1] == bytes)
    }

    /// The time of its end by the clock of its writer.
    pub(crate) fn clock(&self) -> u64 {
        self.piece.end.millis.saturating_sub(self.seal.map_or(0, |seal| seal.raised))
    }

    /// Whether it lacks its seal and has an earlier file's time, as a raised or undated one has.
    pub(crate) fn looks_raised<'a>(&self, mut files: impl Iterator<Item = &'a Self>) -> bool {
        let is_as_late = |it: &Self| {
            it.index() < self.index()
                && it.piece.end.millis.saturating_add(COPIES_MAX) >= self.piece.end.millis
        };
        self.seal.is_none() && !self.is_unchained() && files.any(is_as_late)
    }

    /// What a log repeats of its seal, which may be lost or that of an earlier file of its name.
    pub(crate) fn head(&self) -> [u64; 6] {
        let Seal { raised, early, late, .. } = self.seal.unwrap_or_default();
        [self.link[0], self.link[1], raised, early, late[0], late[1]]
    }

    /// Takes the [`head`](Self::head) that its content has.
    pub(crate) fn correct_by(&mut self, head: &[u64]) {
        self.link = head.first_chunk().copied().unwrap_or_default();
        if let [_, _, raised, early, from, to, ..] = *head {
            self.seal =
                Some(Seal { raised, early, late: [from, to], ..self.seal.unwrap_or_default() });
        }
    }

    /// Whether two files have one name. A file that was written anew has a seal for each version.
    pub(crate) fn has_name_of(&self, other: &Self) -> bool {
        Piece { bytes: other.piece.bytes, ..self.piece } == other.piece
    }

    pub(crate) fn key(&self) -> Key {
        let Piece { after, end, is_encrypted, .. } = self.piece;
        let (stored, is_full) = (self.seal.map(|seal| [seal.stored, self.link]), self.is_full());
        (
            end.index,
            stored.is_some(),
            is_full,
            end.millis,
            after,
            end.revision,
            is_encrypted,
            stored,
        )
    }

    /// The path of its seal below the history. Those of full backups sort last, so that a list
    /// from any entry on has them all. The rest is packed, because some stores need short names.
    pub(crate) fn seal_path(&self) -> Option<String> {
        let Seal { keys, stored, check, raised, early, late, waited, kept } = self.seal?;
        let Piece { after, end, is_encrypted, .. } = self.piece;
        let name =
            [end.revision.cast_unsigned(), end.millis, after.unwrap_or(0), is_encrypted.into()];
        let rest = [keys, check.into(), raised, early, late[0], late[1]];
        let mut bytes = Vec::new();
        for mut number in [&name[..], &self.link, &stored, &rest, &waited, &kept].concat() {
            while number >= 0x80 {
                bytes.push(number.to_le_bytes()[0] | 0x80);
                number >>= 7;
            }
            bytes.push(number.to_le_bytes()[0]);
        }
        let kind = if self.is_full() { "f" } else { "" };
        Some(format!("{SEAL_FOLDER}/{kind}{:020}-{}", end.index, URL_SAFE_NO_PAD.encode(bytes)))
    }

    /// Reads the name of a seal; `None` for a file of another program.
    pub(crate) fn of_seal(name: &str) -> Option<Self> {
        let (index, packed) = name.strip_prefix('f').unwrap_or(name).split_once('-')?;
        let number =
            |bytes: &[u8]| bytes.iter().rfold(0, |high, low| (high << 7) + u64::from(low & 0x7f));
        let bytes = URL_SAFE_NO_PAD.decode(packed).ok()?;
        let numbers: Vec<u64> = bytes.split_inclusive(|byte| *byte < 0x80).map(number).collect();
        let (&[revision, millis, after, encrypted], rest) = numbers.split_first_chunk()?;
        let (&[from, to, sum, bytes, keys, check, raised, early], rest) =
            rest.split_first_chunk()?;
        let (&[late, waited, kept], []) = rest.as_chunks() else { return None };
        let end = Position {
            index: index.parse().ok()?,
            revision: revision.cast_signed(),
            millis,
            check: 0,
        };
        let (after, check) = ((!name.starts_with('f')).then_some(after), check.try_into().ok()?);
        let piece = Piece { after, end, is_encrypted: encrypted == 1, bytes: 0 };
        let seal = Seal { keys, stored: [sum, bytes], check, raised, early, late, waited, kept };
        Some(Self { piece, link: [from, to], seal: Some(seal), is_missing: true })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A sealed file whose chain hashes are its indexes.
    pub(crate) fn file(after: Option<u64>, index: u64) -> File {
        let end = Position { index, ..Position::default() };
        let piece = Piece { after, end, is_encrypted: false, bytes: 0 };
        File {
            piece,
            link: [after.unwrap_or(0), index],
            seal: Some(Seal::default()),
            is_missing: false,
        }
    }

    pub(crate) fn for_other_keys(file: File) -> File {
        File { seal: Some(Seal { keys: 7, ..Seal::default() }), ..file }
    }

    /// Names are in the stores of users, so they must not change.
    #[test]
    fn the_name_of_a_seal_has_an_index_and_eighteen_numbers() {
        for (kind, after, path) in [
            ("", 30, "log/00000000000000000042-r7-t128-c00000000-a30.log.age"),
            ("f", 0, "full/00000000000000000042-r7-t128-c00000000.backup.age"),
        ] {
            let packed = URL_SAFE_NO_PAD
                .encode([7, 0x80, 1, after, 1, 1, 2, 3, 4, 5, 6, 7, 12, 13, 14, 8, 9, 10, 11]);
            let name = format!("{kind}00000000000000000042-{packed}");
            let file = File::of_seal(&name).unwrap();
            let seal = Seal {
                stored: [3, 4],
                keys: 5,
                check: 6,
                raised: 7,
                early: 12,
                late: [13, 14],
                waited: [8, 9],
                kept: [10, 11],
            };
            assert_eq!((file.link, file.seal, file.clock()), ([1, 2], Some(seal), 121));
            assert_eq!(file.piece.path(), path);
            assert_eq!(file.seal_path(), Some(format!("seal/{name}")));
            assert_eq!(File::of_seal(&format!("{name}.copy")), None);
        }
    }
}
