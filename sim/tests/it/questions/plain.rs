//! Questions from the tests of etcd's `lease` package, without any times. Each has one true answer, and its negation.

use lessor_sim::record::report::Verdict;

use super::{clean, findings, replay, short};

const GRANT: &str = "{ grant = { lease = 7, ttl = '10s' } }";
const ATTACH: &str = "{ attach = { lease = 7, items = ['a', 'b'] } }";
const RIVAL: &str = "{ grant = { lease = 8, ttl = '10s' } }";
const REVOKE: &str = "{ revoke = { lease = 7 } }";
const OUTAGE: &str = "{ crash = { member = 'all', for = '15s' } }";
const FAILOVER: &str = "{ crash = { member = 'leader' } }";
const DEMOTE: &str = "{ demote = {} }";
const LOCAL: &str = "log.name = 'local'";

/// Asserts that a file is clean with the first text in place of `?`, and misses an expectation with the second.
#[track_caller]
fn ask(steps: &[&str], rest: &str, [truth, negation]: [&str; 2]) {
    let text = short(&format!("step = [{}]\n{rest}", steps.join(",\n")));
    for seed in 0..3 {
        clean(&text.replace('?', truth), seed);
        let negated = replay(&text.replace('?', negation), seed);
        let is_missed = negated.verdict() == Verdict::Safety && negated.violations.is_empty();
        assert!(is_missed, "{negation} in seed {seed} of {text}: {:?}", findings(&negated));
    }
}

macro_rules! questions {
    ($($name:ident: $steps:expr, $rest:expr, $answers:expr;)*) => {$(
        #[test]
        fn $name() {
            ask(&$steps, &$rest.replace("EXPECT", "expect = [{ ? }]"), $answers);
        }
    )*};
}

questions! {
    grant_creates_a_lease: [GRANT], "EXPECT", ["leases = 1", "leases = 2"];
    id_cannot_be_granted_twice: [GRANT, "{ grant = { lease = 7, ttl = '5s', answer = '?' } }"], "", ["exists", "ok"];
    lease_expires_with_its_keys: [GRANT, ATTACH], "EXPECT", ["item = 'a', holder = 'none'", "within = '12s', item = 'a', holder = 7"];
    revoke_deletes_the_keys: [GRANT, RIVAL, ATTACH, REVOKE, "{ lease-of = { item = 'b', answer = '?' } }"], "", ["not-found", "ok"];
    revoke_spares_other_leases: [GRANT, RIVAL, REVOKE], "EXPECT", ["lease = 8, present = true", "lease = 7, present = true"];
    revoked_lease_cannot_be_renewed: [GRANT, REVOKE, "{ renew = { lease = 7, answer = '?' } }"], "", ["not-found", "ok"];
    renew_restarts_the_ttl: [GRANT, ATTACH, RIVAL, "{ renew = { lease = 7 } }"], "EXPECT",
        ["lease = 7, remaining_at_least = '8s'", "lease = 7, remaining_at_most = '7s'"];
    detach_keeps_the_other_key: [GRANT, ATTACH, "{ detach = { lease = 7, items = ['a'] } }"], "EXPECT",
        ["lease = 7, items = ['b']", "lease = 7, items = ['a', 'b']"];
    key_switches_its_lease: [GRANT, RIVAL, ATTACH, "{ attach = { lease = 8, items = ['a'] } }", REVOKE], "EXPECT",
        ["item = 'a', holder = 8", "item = 'a', holder = 7"];
    ttl_has_a_maximum: ["{ grant = { lease = 7, ttl = '200000d', answer = '?' } }"], "duration = '9s'", ["too-large", "exists"];
    lease_survives_a_failover: [GRANT, ATTACH, FAILOVER], "EXPECT", ["item = 'a', holder = 7", "lease = 7, items = []"];
    promotion_restarts_the_ttl: [GRANT, ATTACH, RIVAL, FAILOVER], "EXPECT",
        ["lease = 7, remaining_at_least = '9s'", "lease = 7, remaining_at_most = '8s'"];
    new_primary_renews: [GRANT, FAILOVER, "{ renew = { lease = 7, answer = '?' } }"], "", ["ok", "not-found"];
    new_primary_expires: [GRANT, FAILOVER], "EXPECT", ["leases = 0", "within = '20s', lease = 7, present = true"];
    demoted_member_refuses_a_renew: [GRANT, DEMOTE, "{ renew = { lease = 7, answer = '?' } }"], LOCAL, ["not-primary", "ok"];
    demoted_member_expires_nothing: [GRANT, DEMOTE], format!("{LOCAL}\nEXPECT"), ["lease = 7, present = true", "lease = 7, present = false"];
    promoted_member_renews_again: [GRANT, DEMOTE, "{ promote = {} }", "{ renew = { lease = 7, answer = '?' } }"], LOCAL, ["ok", "not-primary"];
    recovery_keeps_the_keys: [GRANT, ATTACH, OUTAGE], "EXPECT", ["lease = 7, items = ['a', 'b']", "lease = 7, items = ['a']"];
    recovered_lease_can_be_revoked: [GRANT, OUTAGE, "{ revoke = { lease = 7, answer = '?' } }"], "", ["ok", "not-found"];
    revoked_lease_is_not_recovered: [GRANT, REVOKE, OUTAGE, "{ lookup = { lease = 7, answer = '?' } }"], "", ["not-found", "ok"];
}
