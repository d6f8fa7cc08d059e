//! The drill: a restore, and the proof that a replay leads to the state that the cluster had.

use super::{Replay, Replayed, Run, Target};
use crate::chain::agree;
use crate::seal::File;
use crate::{Error, History, Identities, Position};

/// The result of a drill.
#[derive(Debug)]
#[non_exhaustive]
pub struct Verified {
    /// What a restore gives.
    pub replayed: Replayed,
    /// Whether that restore met a file that is absent or damaged. For the newest state, a full
    /// backup that is denied or for other keys counts too.
    pub has_damage: bool,
    /// Whether the chain hash was compared after each file. Version 0.2 records none.
    pub is_chained: bool,
    /// The full backup of the restore and its digest, if older files replay to that very state.
    pub compared: Option<(Position, u64)>,
}

/// The replay for a comparison takes more log than this only from the last full backup on.
const LOG_BYTES_MAX: u64 = 4 << 30;

impl History {
    /// Restores a point. Then it replays older files up to the full backup that it began with, and
    /// compares the [digests](Replay::digest). `state` is left at any point.
    pub fn verify(
        &self,
        target: Target,
        keys: &Identities,
        state: &mut dyn Replay,
    ) -> Result<Verified, Error> {
        let (replayed, run) = self.run(target, keys, true, state)?;
        let Run { mut files, has_damage, is_chained, loaded, .. } = run;
        let mut verified = Verified { replayed, has_damage, is_chained, compared: None };
        let Some((full, Some(recorded))) = loaded else { return Ok(verified) };
        let index = full.index();
        files.retain(|file| {
            file.index() < index
                || file.index() == index && !file.is_full() && agree(file.link[1], full.link[1])
        });
        // Wrong data passes from one full backup to the next, so the replay begins early.
        let (mut bases, mut logs): (Vec<File>, Vec<File>) =
            files.into_iter().partition(File::is_full);
        bases.retain(|it| !it.is_missing);
        let bytes_after = |base: &File| -> u64 {
            logs.iter().filter(|it| it.index() > base.index()).map(|it| it.piece.bytes).sum()
        };
        let too_early = bases.partition_point(|it| bytes_after(it) > LOG_BYTES_MAX);
        let mut result = Err(Error::Unusable(Vec::new()));
        for base in &bases[too_early.min(bases.len().saturating_sub(1))..] {
            logs.insert(logs.partition_point(|it| it.key() < base.key()), *base);
            let mut older = Run::new(self, Target::Newest, keys, logs);
            result = older.replay_all(index, state);
            let notes =
                older.unusable.iter().map(|cause| format!("{cause}; only older points need it"));
            verified.replayed.unusable.extend(notes);
            if !matches!(result, Err(Error::Gap { .. } | Error::Unusable(_))) {
                break;
            }
            logs = older.files;
            logs.retain(|it| !it.is_full());
        }
        match result {
            Ok(_) if state.digest() == Some(recorded) => {
                verified.compared = Some((full.piece.end, recorded));
            }
            Ok(_) => {
                let cause = "the log up to it leads to another state than this full backup has, so \
                             it or an older one is of a member with wrong data";
                return Err(Error::Replay {
                    path: self.path(&full.piece),
                    index,
                    cause: cause.into(),
                });
            }
            Err(Error::Gap { .. } | Error::Unusable(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(verified)
    }
}
