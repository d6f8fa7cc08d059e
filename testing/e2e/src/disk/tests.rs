//! The disk through the kernel: what processes see before and after the power fails.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;

use super::*;

/// What was synced is there after each power failure, and what was not is gone, or not, or in part.
/// A file that was open before shows the same.
#[test]
fn what_was_synced_is_there_and_the_rest_may_be_gone() {
    let Some(disk) = VolatileDisk::mount() else { return };
    let path = disk.path().join("file");
    fs::write(&path, "synced").unwrap();
    File::open(&path).unwrap().sync_all().unwrap();
    File::open(disk.path()).unwrap().sync_all().unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        file.set_len(6).unwrap();
        file.sync_all().unwrap();
        file.write_all_at(b" and more", 6).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "synced and more");
        disk.lose_power(seed);
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(file.metadata().unwrap().len(), text.len() as u64);
        assert!(seed > 0 || text == "synced", "{text}");
        seen.insert(text);
    }
    let zeros = format!("synced{}", "\0".repeat(9));
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ["synced", &zeros, "synced and more"]);
}

/// The power fails at the call that was named: what it synced is pending, and nothing works until
/// the power is back.
#[tokio::test(flavor = "multi_thread")]
async fn the_power_fails_at_a_call() {
    let Some(disk) = VolatileDisk::mount() else { return };
    let path = disk.path().join("file");
    // The calls begin after the failure is set.
    let calls = async {
        let calls = tokio::task::spawn_blocking(move || {
            let file = File::create_new(&path)?;
            file.write_all_at(b"text", 0)?;
            file.sync_all()
        });
        calls.await.unwrap()
    };
    let ((), called) = tokio::join!(biased; disk.fail_at(3), calls);
    assert!(called.is_err(), "the third call is the sync");
    assert!(File::create_new(disk.path().join("other")).is_err());
    disk.lose_power(0);
    File::create_new(disk.path().join("other")).unwrap();
}

/// A disk is removed with its directory, even if it is dropped while in use.
#[test]
fn a_disk_that_is_in_use_leaves_nothing_behind() {
    let Some(disk) = VolatileDisk::mount() else { return };
    let path = disk.path().to_owned();
    let file = File::create_new(path.join("file")).unwrap();
    file.write_all_at(b"text", 0).unwrap();
    drop(disk);
    assert!(file.read_at(&mut [0; 4], 0).is_err());
    assert!(!path.exists());
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(path.to_str().unwrap()), "{mounts}");
}
