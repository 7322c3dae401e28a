//! The flight recorder: replay can start at any file, and a failure to record never stops the engine.

use std::fs;
use std::path::Path;
use std::time::Duration;

use lessor::backend::MemoryBackend;
use lessor::driver::{Driver, FlightRecorder, Handle, LocalLog, Observer, TokioRuntime};
use lessor::recording::{Begin, Checksum, Reader, Record};
use lessor::{
    Config, Instant, Item, LeaseId, LeaseRecord, LogIndex, Member, MemberInput, Snapshot, StateAt,
    Ttl,
};
use tokio::task::JoinHandle;

async fn open(recorder: FlightRecorder) -> (Handle, JoinHandle<()>) {
    let config = Config::default();
    let runtime = TokioRuntime::new();
    let engine = Driver::open(&config, runtime, MemoryBackend::new(), LocalLog::new());
    let (handle, driver) = engine.await.unwrap();
    let engine = driver.observe(recorder);
    (handle, tokio::spawn(async { engine.run().await.unwrap() }))
}

/// Grants ten leases, and renews them repeatedly.
async fn work(leases: &Handle, renews: usize) {
    let ids: Vec<_> = (1..=10).filter_map(LeaseId::new).collect();
    for id in &ids {
        leases.grant(Some(*id), Duration::from_secs(86_400)).await.unwrap();
        leases.attach(*id, [format!("service/{id}").as_str()]).await.unwrap();
    }
    for id in ids.iter().cycle().take(renews) {
        leases.renew(*id).await.unwrap();
    }
}

async fn stop(leases: Handle, engine: JoinHandle<()>) {
    leases.stop().await.unwrap();
    drop(leases);
    engine.await.unwrap();
}

/// Replays the files, and returns why each was started and how many outputs were reproduced.
fn replay(files: &[impl AsRef<Path>]) -> (Vec<Begin>, usize) {
    let mut begins = Vec::new();
    let mut outputs = 0;
    let mut member: Option<Member> = None;
    for file in files {
        let bytes = fs::read(file).unwrap();
        let mut reader = Reader::new(&bytes).unwrap();
        for record in reader.by_ref() {
            match record {
                Record::Start(start) => {
                    begins.push(start.begin);
                    if let Some(member) = member.filter(|_| start.begin == Begin::NextFile) {
                        // Check that the replayed member matches the one at the start of this file, including its
                        // private state.
                        let [now, then] = [&member, &start.member]
                            .map(|m| format!("{:?}", m.outputs().collect::<Vec<_>>()));
                        assert_eq!(now, then);
                        assert_eq!(member.lessor().digest(), start.member.lessor().digest());
                        assert_eq!(member.poll_timeout(), start.member.poll_timeout());
                    }
                    start.member.check();
                    member = Some(start.member);
                }
                Record::Input { now, input } => {
                    member.as_mut().unwrap().handle_input(now, input).unwrap();
                }
                Record::Outputs { count, checksum } => {
                    let mut replayed_sum = Checksum::default();
                    for _ in 0..count {
                        replayed_sum.add(&member.as_mut().unwrap().poll_output().unwrap());
                    }
                    assert_eq!(replayed_sum.finish(), checksum);
                    outputs += count as usize;
                }
                record => unreachable!("{record:?}"),
            }
        }
        assert_eq!(reader.unread(), 0);
    }
    (begins, outputs)
}

fn bytes_of(files: &[impl AsRef<Path>]) -> u64 {
    files.iter().map(|file| fs::metadata(file).unwrap().len()).sum()
}

#[tokio::test]
async fn replay_from_files() {
    let directory = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        let (leases, engine) = open(FlightRecorder::create(directory.path()).unwrap()).await;
        work(&leases, 500).await;
        stop(leases, engine).await;
        let files = FlightRecorder::files(directory.path()).unwrap();
        let (begins, outputs) = replay(&files);
        assert_eq!(begins, vec![Begin::Opened; run]);
        assert!(outputs > run * 500, "{outputs}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn new_files_are_private() {
    use std::os::unix::fs::PermissionsExt as _;

    let directory = tempfile::tempdir().unwrap();
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let (leases, engine) = open(FlightRecorder::create(directory.path()).unwrap()).await;
    stop(leases, engine).await;
    assert_eq!(mode(&FlightRecorder::files(directory.path()).unwrap()[0]), 0o600);

    let store = directory.path().join("store");
    for expected in [0o600, 0o640] {
        lessor::open(&store, Config::default()).await.unwrap().stop().await.unwrap();
        assert_eq!(mode(&store), expected);
        fs::set_permissions(&store, fs::Permissions::from_mode(0o640)).unwrap();
    }
}

#[tokio::test]
async fn files_are_bounded_and_self_contained() {
    let directory = tempfile::tempdir().unwrap();
    let limit = 200_000;
    let recorder = FlightRecorder::create(directory.path()).unwrap().with_limit(limit);
    let (leases, engine) = open(recorder).await;
    work(&leases, 20_000).await;
    stop(leases, engine).await;
    let files = FlightRecorder::files(directory.path()).unwrap();
    // The last block may exceed the limit, which then deletes the oldest file.
    assert!((limit / 2..=limit).contains(&bytes_of(&files)), "{} bytes", bytes_of(&files));
    assert!(files.len() > 2 && !files[0].ends_with("flight-00000001.rec"), "{files:?}");
    let (begins, outputs) = replay(&files);
    assert_eq!(begins, vec![Begin::NextFile; files.len()]);
    for from in 1..files.len() {
        let (_, fewer) = replay(&files[from..]);
        assert!(fewer < outputs, "{fewer} of {outputs}");
    }
}

#[tokio::test]
async fn engine_survives_write_failure() {
    let directory = tempfile::tempdir().unwrap();
    let gone = directory.path().join("gone");
    let recorder = FlightRecorder::create(&gone).unwrap().with_limit(10_000);
    fs::remove_dir(&gone).unwrap();
    let (leases, engine) = open(recorder).await;
    work(&leases, 2_000).await;
    stop(leases, engine).await;
    assert!(!gone.exists());
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    assert!(FlightRecorder::create(&file).is_err());
}

/// Files rotate at their limit, however long the engine goes without flushing.
#[test]
fn long_turn_spans_files() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::default();
    let member = Member::new(&config, &StateAt::default()).unwrap();
    let limit = 80_000;
    let mut recorder = FlightRecorder::create(directory.path()).unwrap().with_limit(limit);
    recorder.opened(Instant::ZERO, &config, &member);
    for second in 1..=100_000 {
        let now = Instant::from_secs(second);
        recorder.before(now, &MemberInput::Timeout);
        recorder.after(now, &member);
    }
    drop(recorder);
    let files = FlightRecorder::files(directory.path()).unwrap();
    assert!(files.len() > 2 && bytes_of(&files) <= limit, "{files:?}, {} bytes", bytes_of(&files));
}

/// The first file starts with a state larger than the write buffer.
#[test]
fn large_state_is_recorded_once() {
    let directory = tempfile::tempdir().unwrap();
    let record =
        LeaseRecord { id: LeaseId::new(7).unwrap(), ttl: Ttl::from_secs(60), remaining: None };
    let item = |number: u8| (Item::from(&vec![number; 1 << 20][..]), record.id);
    let snapshot = Snapshot { leases: vec![record], items: (0..40).map(item).collect() };
    let config = Config::default();
    let applied = LogIndex(2);
    let member =
        Member::new(&config, &StateAt { applied, snapshot, ..StateAt::default() }).unwrap();
    let mut recorder = FlightRecorder::create(directory.path()).unwrap();
    recorder.opened(Instant::ZERO, &config, &member);
    for second in 1..=100 {
        let now = Instant::from_secs(second);
        recorder.before(now, &MemberInput::Timeout);
        recorder.after(now, &member);
        recorder.idle();
    }
    drop(recorder);
    let files = FlightRecorder::files(directory.path()).unwrap();
    let [file] = &files[..] else { panic!("{files:?}") };
    let bytes = fs::read(file).unwrap();
    assert_eq!(Reader::new(&bytes).unwrap().count(), 1 + 100);
}
