//! The timeline in a real browser: it runs its self-test there, which must fail for a broken page.
//!
//! These tests are skipped unless `LESSOR_TEST_BROWSER` names a Chromium, as in `.ci/run`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use lessor::backend::{BackendError, MemoryBackend};
use lessor_sim::host::Detail;
use lessor_sim::host::{Options, Testbed};
use lessor_sim::internal::picture;
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;

use crate::cli_usability::{file, sim};
use crate::events::with_lies;
use crate::evidence::demoted;

/// The events of a scenario, and whether it failed.
fn events(testbed: &Testbed, text: &str) -> (String, bool) {
    let scenario = Script::from_toml("tale.toml", text).expect("it is well-formed");
    let report = testbed.replay(&scenario);
    (testbed.events(&scenario, &report), report.verdict() != Verdict::Clean)
}

fn stale_primary() -> String {
    let (events, wrong) =
        events(&Testbed::new(), include_str!("../../../scenarios/stale-primary.toml"));
    assert!(!wrong);
    events
}

/// A store that loses all acknowledged data when it is reopened.
fn forgetful() -> String {
    let testbed = Testbed::new().backend("forgetful", |_| Ok(MemoryBackend::default()));
    let (events, wrong) = events(
        &testbed,
        "schema = 1\nstore = \"forgetful\"\nduration = \"30s\"\n\
         [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"20s\" }\n\
         [[step]]\nat = \"2s\"\nkill = { member = 1 }\n\
         [[step]]\nat = \"3s\"\nrestart = { member = 1 }\n",
    );
    assert!(wrong);
    events
}

/// A store that cannot be opened, so that the run fails before any commit.
fn unopened() -> String {
    let refuses = || BackendError::other("the key ring is locked");
    let testbed = Testbed::new().backend("refuses", move |_| Err::<MemoryBackend, _>(refuses()));
    let (events, wrong) = events(&testbed, "schema = 1\nstore = \"refuses\"\nduration = \"5s\"\n");
    assert!(wrong);
    events
}

pub(crate) fn browser() -> Option<PathBuf> {
    test_support::machine::requested_program("LESSOR_TEST_BROWSER").map(PathBuf::from)
}

/// The result of a page's self-test, for a window size and a URL fragment.
pub(crate) fn self_test(browser: &Path, page: &str, size: &str, link: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("run.html");
    fs::write(&file, page).expect("the directory is writable");
    let dump = || {
        Command::new(browser)
            .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
            .args(["--disable-background-networking", "--virtual-time-budget=20000", "--dump-dom"])
            .arg(format!("--user-data-dir={}", directory.path().join("profile").display()))
            .arg(format!("--window-size={size}"))
            .arg(format!("file://{}#selftest=1{link}", file.display()))
            .output()
            .expect("the browser starts")
    };
    let mut output = dump();
    // Even a broken page has a DOM. Without one the browser has failed, so a retry may succeed.
    for _ in 0..2 {
        if output.stdout.is_empty() {
            eprintln!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
            output = dump();
        }
    }
    let dom = String::from_utf8_lossy(&output.stdout);
    match dom.split_once("<pre id=\"selftest\">") {
        Some((_, result)) => result.split("</pre>").next().unwrap_or_default().to_owned(),
        None => format!("it says nothing: {}", dom.chars().take(300).collect::<String>()),
    }
}

#[test]
fn timeline_passes_browser_self_test() {
    let Some(browser) = browser() else { return };
    let with_lies = |duration| with_lies(duration).events.expect("events were requested");
    let pages = [
        ("stale-primary", stale_primary()),
        ("forgetful", forgetful()),
        ("unopened", unopened()),
        ("without the tap", crate::own_parts::events_without_the_tap()),
        ("a deviation", with_lies("8s")),
        ("a deviation, and what came of it", with_lies("30s")),
    ];
    let mut tried_all = String::new();
    for (name, events) in &pages {
        let page = picture(events);
        // A checksum of all characters, for which the page must decode every line.
        let letters = events.lines().flat_map(str::encode_utf16).map(u64::from).sum::<u64>();
        for (size, link) in
            [("1600,1000", "&theme=light"), ("1280,720", "&theme=dark"), ("390,800", "")]
        {
            let link = format!("{link}&written={letters}");
            let result = self_test(&browser, &page, size, &link);
            tried_all += &format!("{name}, {size}, {link}: {result}\n");
            assert!(result.ends_with("SELFTEST PASSED"), "{name} {size} {link}: {result}");
        }
    }
    let (directory, failing) = file("demoted.toml", &demoted());
    let page = directory.path().join("run.html");
    sim(&["replay", &failing, "--html", page.to_str().expect("a path in UTF-8")]);
    let page = fs::read_to_string(page).expect("it was written");
    let result = self_test(&browser, &page, "1280,720", "&theme=light");
    assert!(result.contains("ok the story has all of the evidence"), "{result}");
    assert!(result.ends_with("SELFTEST PASSED"), "{result}");
    // `.ci/run` prints this report.
    let report = Path::new(env!("CARGO_TARGET_TMPDIR")).join("picture.txt");
    fs::write(report, tried_all).expect("the directory is writable");
}

/// The page's real load time, which a DOM dump does not show.
fn load_time(browser: &Path, page: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("run.html");
    fs::write(&file, page).expect("the directory is writable");
    let mut child = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
        .args(["--disable-background-networking", "--enable-logging=stderr"])
        .args(["--remote-debugging-port=0", "--window-size=1600,1000"])
        .arg(format!("--user-data-dir={}", directory.path().join("profile").display()))
        .arg(format!("file://{}#selftest=1", file.display()))
        .stderr(Stdio::piped())
        .spawn()
        .expect("the browser starts");
    let result = BufReader::new(child.stderr.take().expect("it is piped"));
    let found = result.lines().map_while(Result::ok).find(|line| line.contains("opened in"));
    child.kill().and_then(|()| child.wait()).expect("the file is writable");
    found.expect("the page reports its load time")
}

#[test]
fn long_run_bytes_per_event() {
    let text = "schema = 1\nmembers = 3\nduration = \"60s\"\n\
                [[herd]]\nname = \"many\"\nfirst_lease = 1000\nleases = 150\nttl = \"5s\"\n\
                start = \"1s\"\nover = \"5s\"\nrenew_every = \"1s\"\n";
    let scenario = Script::from_toml("herd.toml", text).expect("it is well-formed");
    let detail = Detail { all: true, ..Detail::default() };
    let options = Options { events: Some(detail), ..Options::default() };
    let report = Testbed::new().replay_with(&scenario, &options);
    let page = picture(&report.events.expect("events were requested"));
    let bytes = page.len() as u64;
    let events = report.trace.events();
    println!("{bytes} bytes for {events} events");
    assert!(events > 10_000, "only {events}");
    // The budget is 4 MB for 250,000 events; the page itself takes 100 kB.
    assert!(bytes < 100_000 + 16 * events, "{bytes} bytes for {events} events");
    if let Some(browser) = browser() {
        println!("{}", load_time(&browser, &page));
    }
}

#[test]
fn canary_broken_timeline() {
    let Some(browser) = browser() else { return };
    let page = picture(&forgetful());
    let spoilt = [
        ("nothing is drawn", page.replace("  paint() {\n", "  paint() { return;\n")),
        ("a key does nothing", page.replace("w: () => this.zoom(0.7),", "w: () => {},")),
        ("its text is pale", page.replace("--dim: #586270", "--dim: #909aa8")),
        ("no story is told", page.replace("  tellStory() {\n", "  tellStory() { return;\n")),
        ("a role is guessed", page.replace("e.t, 'running')", "e.t, 'follower')")),
        ("it does not parse", page.replace("class View {", "class View {{")),
        (
            "its data is cut short",
            page.replacen("type=\"text/plain\">H4sI", "type=\"text/plain\">", 1),
        ),
    ];
    for (what, spoilt) in spoilt {
        assert_ne!(spoilt, page, "{what}: nothing was spoilt");
        let result = self_test(&browser, &spoilt, "1280,720", "&theme=light");
        assert!(!result.ends_with("SELFTEST PASSED"), "{what}: {result}");
    }
}

#[test]
fn timeline_is_self_contained_and_deterministic() {
    let page = picture(&forgetful());
    assert_eq!(page, picture(&forgetful()));
    assert!(page.contains(
        "content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'\""
    ));
    let external =
        [" src=", " href=", "url(", "@import", "fetch(", "XMLHttpRequest", "http:", "https:"];
    let found: Vec<_> = external.into_iter().filter(|word| page.contains(word)).collect();
    assert!(found.is_empty(), "{found:?}");
    let placeholders = page.matches("@@").count();
    assert_eq!(placeholders, 0);
}
