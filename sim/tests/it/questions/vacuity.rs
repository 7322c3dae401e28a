//! A file that does not exercise its expectation is vacuous, and its most similar one that does is not.

use lessor_sim::record::report::Verdict;

use super::{Directory, clean, edited, findings, fuzz, replay, short};

pub(super) const HERD: &str = "herd = [{ leases = 2, ttl = '10s', renew_every = '3s' }]";
pub(super) const LOCK: &str = "{ recipe = { op = 'lock', ttl = '4s' } }";

/// Asserts that a file is vacuous for this reason, but clean with `may_miss` or after the `remedy`.
#[track_caller]
pub(super) fn assert_vacuous(body: &str, reason: &str, remedy: [&str; 2]) {
    let text = short(body);
    let report = replay(&text, 0);
    assert_eq!(report.verdict(), Verdict::Vacuous, "{:?}", findings(&report));
    let here = Directory::with(&[("a.toml", &text)]);
    for command in ["run a.toml", "fuzz a.toml --seeds 2"] {
        let output = here.sim(command, 6);
        assert!(output.contains(reason), "{command}: {output}");
    }
    clean(&short(&format!("may_miss = true\n{body}")), 0);
    clean(&edited(&text, remedy[0], remedy[1]), 0);
}

#[test]
fn client_may_still_lapse() {
    let step = "step = [{ crash = { member = 'all', for = '2s' } }]";
    let body = format!("{HERD}\n{step}\nexpect = [{{ within = '1s', lapsed = 0 }}]");
    assert_vacuous(&edited(&body, "'10s'", "'30s'"), "may lapse later", ["within = '1s', ", ""]);
}

#[test]
fn ending_cuts_the_fault_short() {
    let step = "step = [{ at = '5s', kill = { member = 'follower', for = '9s' } }]";
    let body = format!("{HERD}\n{step}\nending = {{ at = '6s' }}\nexpect = [{{ lapsed = 0 }}]");
    assert_vacuous(&body, "cut the `kill`", ["at = '6s'", ""]);
}

#[test]
fn fault_precedes_the_clients() {
    let step = "step = [{ at = '0s', kill = { member = 'follower', for = '1s' } }]";
    let body = format!("{HERD}\n{step}\nexpect = [{{ lapsed = 0 }}]");
    assert_vacuous(&body, "before all clients were running", ["at = '0s', ", ""]);
}

#[test]
fn lock_has_no_contender() {
    let body = format!("step = [{LOCK}]\nexpect = [{{ lock = 'x', holders_at_most = 1 }}]");
    let contender = "step = [{ recipe = { op = 'lock', client = 'app-2' } }, ";
    assert_vacuous(&body, "add a contender", ["step = [", contender]);
}

#[test]
fn ending_has_ended_every_hold() {
    let body = format!(
        "step = [{LOCK}]\nending = {{ at = '5s' }}\nexpect = [{{ at = '15s', lock = 'x', holder = 'none' }}]"
    );
    let body = edited(&body, "{ recipe", "{ at = '1s', recipe");
    assert_vacuous(&body, "ended every hold", ["at = '15s'", "at = '500ms'"]);
}

#[test]
fn subject_never_existed() {
    let step = "step = [{ grant = { lease = 7, ttl = '5s' } }, { attach = { lease = 7, items = ['web'] } }]";
    let lease = format!("{step}\nexpect = [{{ lease = 8, present = false, eventually = true }}]");
    assert_vacuous(&lease, "lease 8 never existed", ["lease = 8", "lease = 7"]);
    let item = format!("{step}\nexpect = [{{ item = 'wbe', holder = 'none', eventually = true }}]");
    assert_vacuous(&item, "never existed", ["wbe", "web"]);
}

#[test]
fn request_is_never_served() {
    let body = "step = [{ kill = { member = 'all' } }, { grant = { ttl = '5s' } }]";
    assert_vacuous(body, "grant", ["'all'", "'all', for = '1s'"]);
}

#[test]
fn fault_has_no_effect() {
    let body = "log.name = 'local'\n\
        step = [{ at = '5s', slow-disk = { member = 1, by = '1s', for = '2s' } }, { at = '1s', grant = { ttl = '1m' } }]";
    assert_vacuous(body, "slow-disk", ["at = '1s'", "at = '6s'"]);
}

#[test]
fn bound_is_that_of_one_file() {
    let text = short("log.name = 'local'\nstep = [{ grant = { ttl = '5s' } }]");
    let here = Directory::with(&[("a.toml", &text), ("b.toml", &text)]);
    let bound = "; a bug that hits under 30% of seeds may need more seeds";
    let output = here.sim("fuzz a.toml b.toml --seeds 10", 0);
    assert!(output.contains(&format!("at least 10 for each of 2 files{bound}")), "{output}");
    assert!(fuzz(&text, 10, 0).contains(&format!("all 10 seeds passed{bound}")));
}

#[test]
fn log_flag_is_applied_or_refused() {
    let text = short("step = [{ grant = { ttl = '5s' } }]");
    let local = format!("{text}\nlog.name = 'local'");
    let here = Directory::with(&[("a.toml", &text), ("b.toml", &local)]);
    assert!(here.sim("replay a.toml --log modelled --scenario", 0).contains("modelled"));
    assert!(here.sim("run b.toml --log raft", 2).contains("leave out --log"));
    assert!(here.sim("properties --log raft", 2).contains("leave it out"));
}
