//! Power cuts, kills and fuses, on raw bytes.

use std::io;
use std::ops::Bound;

use lessor_test::internal::survival::SECTOR;
use redb::StorageBackend;

use crate::env::disk::{Counters, FaultyDisk, Fuse, FuseAt, Mount, PowerCut};
use crate::scenario::Unsynced;

const ALL: [Unsynced; 3] = [Unsynced::Keep, Unsynced::Drop, Unsynced::Tear];

/// A disk of `len` bytes, all of them 1 and synced.
fn disk_of_ones(len: usize) -> (FaultyDisk, Mount) {
    let disk = FaultyDisk::new();
    let mount = disk.mount();
    mount.set_len(len as u64).unwrap();
    mount.write(0, &vec![1; len]).unwrap();
    mount.sync_data().unwrap();
    (disk, mount)
}

fn content(disk: &FaultyDisk) -> Vec<u8> {
    let mount = disk.mount();
    let mut bytes = vec![0; usize::try_from(mount.len().unwrap()).unwrap()];
    mount.read(0, &mut bytes).unwrap();
    bytes
}

#[test]
fn unsynced_writes_follow_mode() {
    for (unsynced, byte, lossy) in [(Unsynced::Drop, 1, true), (Unsynced::Keep, 2, false)] {
        let (disk, mount) = disk_of_ones(1_000);
        mount.write(0, &[2; 1_000]).unwrap();
        assert_eq!(content(&disk), [2; 1_000]);
        let cut = disk.cut_power(unsynced, 0);
        disk.power_on();
        assert_eq!(content(&disk), [byte; 1_000]);
        assert_eq!((cut.unsynced, cut.lossy), (1, lossy));
    }
}

#[test]
fn fsynced_data_survives_every_cut() {
    for unsynced in ALL {
        for seed in 0..50 {
            let (disk, mount) = disk_of_ones(5_000);
            mount.write(100, &[2; 4_000]).unwrap();
            mount.sync_data().unwrap();
            let before = content(&disk);
            assert_eq!(disk.cut_power(unsynced, seed), PowerCut::default());
            disk.power_on();
            assert_eq!(content(&disk), before);
        }
    }
}

#[test]
fn writes_tear_at_sectors() {
    let mut torn = 0;
    for seed in 0..200 {
        let (disk, mount) = disk_of_ones(8_192);
        mount.write(700, &[2; 5_000]).unwrap();
        let cut = disk.cut_power(Unsynced::Tear, seed);
        disk.power_on();
        let bytes = content(&disk);
        let kept = bytes.iter().filter(|byte| **byte == 2).count();
        assert_eq!(kept == 0, cut.dropped == 1);
        assert_eq!(kept == 5_000, cut.kept == 1);
        assert!(bytes[..700].iter().chain(&bytes[5_700..]).all(|byte| *byte == 1));
        for sector in bytes[700..5_700].chunk_by(|a, b| a == b).scan(700, |at, run| {
            *at += run.len();
            Some(*at)
        }) {
            assert!(sector % SECTOR == 0 || sector == 5_700, "torn at byte {sector}");
        }
        torn += cut.torn;
    }
    assert!((30..170).contains(&torn), "{torn} of 200");
}

#[test]
fn atomic_operations_never_tear() {
    for seed in 0..100 {
        let (disk, mount) = disk_of_ones(1_024);
        mount.write(512, &[2; 512]).unwrap();
        mount.set_len(4_096).unwrap();
        let cut = disk.cut_power(Unsynced::Tear, seed);
        assert_eq!((cut.unsynced, cut.torn), (2, 0));
        assert!([1_024, 4_096].contains(&disk.platter().len()));
        assert!([[1; 512], [2; 512]].contains(&disk.platter()[512..1_024].try_into().unwrap()));
    }
}

#[test]
fn write_past_lost_extension() {
    let mut clipped = 0;
    for seed in 0..100 {
        let (disk, mount) = disk_of_ones(1_024);
        mount.set_len(2_048).unwrap();
        mount.write(1_000, &[2; 1_000]).unwrap();
        let cut = disk.cut_power(Unsynced::Tear, seed);
        clipped += u32::from(cut.kept == 1 && disk.platter().len() == 1_024);
        assert_eq!(cut.lossy, cut.kept < 2, "{cut:?}");
    }
    assert!(clipped > 5, "{clipped}");
}

#[test]
fn regrown_file_reads_zeros() {
    let (disk, mount) = disk_of_ones(10);
    mount.set_len(5).unwrap();
    mount.set_len(8).unwrap();
    assert_eq!(content(&disk), [1, 1, 1, 1, 1, 0, 0, 0]);
    assert!(disk.cut_power(Unsynced::Drop, 0).lossy);
    disk.power_on();
    assert_eq!(content(&disk), [1; 10]);
}

#[test]
fn access_past_end_fails() {
    let (disk, mount) = disk_of_ones(10);
    for (offset, len) in [(0, 11), (10, 1), (u64::MAX, 1), (u64::MAX, 0)] {
        let error = mount.read(offset, &mut vec![0; len]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "as of a file");
        assert!(mount.write(offset, &vec![2; len]).is_err());
    }
    assert!(mount.read(10, &mut []).is_ok());
    assert_eq!(content(&disk), [1; 10]);
}

#[test]
fn power_cut_invalidates_mounts() {
    let (disk, mount) = disk_of_ones(10);
    disk.cut_power(Unsynced::Keep, 0);
    let mount_without_power = disk.mount();
    for power_on in [false, true] {
        if power_on {
            disk.power_on();
        }
        for mount in [&mount, &mount_without_power] {
            assert!(mount.len().is_err());
            assert!(mount.read(0, &mut [0]).is_err());
            assert!(mount.write(0, &[2]).is_err());
            assert!(mount.set_len(0).is_err());
            assert!(mount.sync_data().is_err());
            assert!(mount.close().is_err());
            assert!(mount.try_lock_range(Bound::Unbounded, Bound::Unbounded).is_err());
        }
    }
    assert_eq!(content(&disk), [1; 10]);
}

#[test]
fn kill_keeps_page_cache() {
    let (disk, mount) = disk_of_ones(10);
    mount.write(0, &[2]).unwrap();
    disk.kill_process();
    assert!(mount.write(0, &[3]).is_err());
    assert!(!disk.power_is_off());
    assert_eq!(content(&disk)[0], 2);
    assert_eq!(disk.cut_power(Unsynced::Drop, 0).dropped, 1);
    disk.power_on();
    assert_eq!(content(&disk)[0], 1);
}

#[test]
fn fuse_blows_before_operation() {
    let (disk, mount) = disk_of_ones(10);
    disk.set_fuse(Fuse { at: FuseAt::Operation(4), unsynced: Unsynced::Keep, seed: 0 });
    mount.write(0, &[2]).unwrap();
    mount.read(0, &mut [0]).unwrap();
    mount.sync_data().unwrap();
    mount.set_len(9).unwrap();
    assert!(!disk.power_is_off());
    assert!(mount.write(1, &[3]).is_err());
    assert!(disk.power_is_off());
    assert_eq!(disk.last_cut().unwrap().kept, 1);
    assert_eq!(disk.cut_power(Unsynced::Drop, 0).kept, 1, "the cut is not repeated");
    disk.power_on();
    assert_eq!(content(&disk), [2, 1, 1, 1, 1, 1, 1, 1, 1]);
    assert_eq!(disk.counters().power_cuts, 1);
}

#[test]
fn fuse_before_or_after_fsync() {
    for (at, byte) in [(FuseAt::Sync(2), 1), (FuseAt::AfterSync(2), 2)] {
        let (disk, mount) = disk_of_ones(10);
        disk.set_fuse(Fuse { at, unsynced: Unsynced::Drop, seed: 0 });
        mount.sync_data().unwrap();
        mount.write(0, &[2]).unwrap();
        assert!(mount.sync_data().is_err());
        assert!(disk.power_is_off());
        assert_eq!(disk.platter()[0], byte);
    }
}

#[test]
fn disarmed_fuse_never_blows() {
    let (disk, mount) = disk_of_ones(10);
    let fuse = Fuse { at: FuseAt::Operation(1), unsynced: Unsynced::Drop, seed: 0 };
    disk.set_fuse(fuse);
    disk.remove_fuse();
    mount.sync_data().unwrap();
    disk.set_fuse(fuse);
    disk.cut_power(Unsynced::Drop, 0);
    disk.power_on();
    disk.mount().sync_data().unwrap();
}

#[test]
fn counters_skip_failed_operations() {
    let (disk, mount) = disk_of_ones(10);
    mount.read(0, &mut [0]).unwrap();
    assert!(mount.write(10, &[0]).is_err());
    let expected =
        Counters { reads: 1, writes: 1, bytes_written: 10, set_lens: 1, syncs: 1, power_cuts: 0 };
    assert_eq!(disk.counters(), expected);
}

#[test]
fn tearing_ignores_write_order() {
    let cut = |seed, pages: [u64; 4]| {
        let (disk, mount) = disk_of_ones(16_384);
        for page in pages {
            mount.write(page * 4_096, &[2; 4_096]).unwrap();
        }
        (disk.cut_power(Unsynced::Tear, seed), disk.platter())
    };
    assert_eq!(cut(1, [0, 1, 2, 3]), cut(1, [0, 1, 2, 3]));
    assert_eq!(cut(1, [0, 1, 2, 3]), cut(1, [2, 0, 3, 1]));
    assert_ne!(cut(1, [0, 1, 2, 3]), cut(2, [0, 1, 2, 3]));
}
