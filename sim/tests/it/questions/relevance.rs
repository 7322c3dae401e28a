//! A step counts only if it takes place as its file means it.

use lessor_sim::record::report::Verdict;

use super::vacuity::{HERD, LOCK, assert_vacuous};
use super::{clean, edited, findings, fuzz, replay, short};

const UNSEEN: &str = "nothing that the file checks later was live";
const GRANT: &str = "{ grant = { lease = 7, ttl = '30s' } }";
const CRASH: &str = "{ crash = { member = 'leader', for = '2s' } }";

#[test]
fn outage_precedes_the_client() {
    let body = "herd = [{ leases = 1, ttl = '10s', renew_every = '3s', start = '15s' }]
        step = [{ at = '5s', crash = { member = 'all', for = '1s' } }]\nexpect = [{ lapsed = 0 }]";
    assert_vacuous(body, UNSEEN, ["'15s'", "'1s'"]);
}

#[test]
fn fault_precedes_the_lock() {
    let body = format!("step = [{CRASH}, {LOCK}]\nexpect = [{{ lock = 'x', holder = 'app-1' }}]");
    assert_vacuous(&body, UNSEEN, ["{ recipe", "{ at = '+0s', recipe"]);
}

#[test]
fn fault_precedes_the_lease() {
    let body = format!("step = [{CRASH}, {GRANT}]\nexpect = [{{ lease = 7, present = true }}]");
    let why = "it ended before lease 7 existed; to ask whether a request succeeds after it, give that request `answer = \"ok\"`";
    assert_vacuous(&body, why, [", for = '2s'", ""]);
    clean(&short(&edited(&body, "'30s'", "'30s', answer = 'ok'")), 0);
    assert!(fuzz(&short(&body), 2, 6).contains("counted in 0 of 2"));
}

#[test]
fn fault_follows_the_clients() {
    let body = format!(
        "{}\nstep = [{{ at = '20s', kill = {{ member = 'follower', for = '1s' }} }}]\nexpect = [{{ lapsed = 0 }}]",
        edited(HERD, "'3s'", "'3s', until = '15s'")
    );
    assert_vacuous(&body, UNSEEN, ["'15s'", "'25s'"]);
}

#[test]
fn fault_follows_the_hold() {
    let body = "step = [{ at = '0s', recipe = { op = 'lock', hold = '2s' } },
        { at = '5s', kill = { member = 'follower', for = '1s' } }]\nexpect = [{ lock = 'x', holder = 'none' }]";
    assert_vacuous(body, UNSEEN, ["'2s'", "'6s'"]);
}

#[test]
fn fault_follows_the_check() {
    let body = "step = [{ at = '1s', grant = { lease = 7, ttl = '30s' } }, { at = '5s', kill = { member = 'leader' } }]
        expect = [{ at = '3s', lease = 7, present = true }]";
    assert_vacuous(body, UNSEEN, ["'3s'", "'9s'"]);
}

#[test]
fn request_is_refused() {
    let body = format!(
        "step = [{GRANT}, {{ attach = {{ lease = 7, items = ['a'] }} }}, {{ attach = {{ lease = 8, items = ['a'] }} }}]
        expect = [{{ item = 'a', holder = 7 }}]"
    );
    assert_vacuous(
        &body,
        "it was answered not-found",
        ["lease = 8", "answer = 'not-found', lease = 8"],
    );
    clean(&short("step = [{ lookup = { lease = 8 } }]"), 0);
}

#[test]
fn request_goes_to_a_dead_member() {
    let body = format!(
        "step = [{GRANT}, {{ kill = {{ member = 2 }} }}, {{ renew = {{ lease = 7, member = 2 }} }}]"
    );
    assert_vacuous(
        &body,
        "it was answered unknown",
        ["7, member", "7, answer = { not = 'ok' }, member"],
    );
}

#[test]
fn primary_is_promoted() {
    let body = "log.name = 'local'\nstep = [{ promote = {} }]";
    assert_vacuous(body, "was primary already", ["[", "[{ demote = {} }, "]);
    clean(&short(&edited(body, "{}", "{ answer = 'ok' }")), 0);
}

#[test]
fn follower_is_demoted() {
    assert_vacuous(
        "step = [{ demote = { member = 'follower' } }]",
        "was a follower already",
        ["follower", "leader"],
    );
}

#[test]
fn one_member_or_round_is_enough() {
    let herd = "herd = [{ leases = 1, ttl = '30s', client = 'etcd' }]\nexpect = [{ lapsed = 0 }]";
    for step in [
        "lose-requests = { member = 'all', for = '12s' }",
        "wait = '1s', repeat = 10, lose-answers = { member = 'all', for = '2s' }",
    ] {
        let text = short(&format!("{herd}\nstep = [{{ {step} }}]"));
        clean(&text, 0);
        assert!(fuzz(&text, 2, 0).contains("took effect in 2 of 2"));
        let idle = replay(&edited(&text, ", client = 'etcd'", ", keep_alive = true"), 0);
        assert_eq!(idle.verdict(), Verdict::Vacuous, "{:?}", findings(&idle));
    }
}

#[test]
fn outage_must_reach_each_member() {
    let body = "step = [{ kill = { member = 1, for = '1s' } }, { at = '+0s', crash = { member = 'all', for = '5s' } }]";
    assert_vacuous(body, "no effect", ["at = '+0s'", "wait = '1s'"]);
}

#[test]
fn audit_checks_the_other_faults() {
    let body = "step = [{ at = '1s', grant = { lease = 7, ttl = '30s' } }, { at = '5s', kill = { member = 'leader' } }]
        expect = [{ at = '3s', lease = 7, present = true }]\nending = { at = '6s' }\nduration = '7s'";
    assert_vacuous(body, UNSEEN, ["[{ at = '1s'", "[{ at = '2s', demote = {} }, { at = '1s'"]);
}
