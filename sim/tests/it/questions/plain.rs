//! Questions without any times, the first ones from the tests of etcd's `lease` package. Each has one true answer, and its negation.

use lessor_sim::record::report::Verdict;

use super::{clean, findings, replay, short};

const GRANT: &str = "{ grant = { lease = 7, ttl = '10s' } }";
const ATTACH: &str = "{ attach = { lease = 7, items = ['a', 'b'] } }";
const OTHER: &str = "{ grant = { lease = 8, ttl = '10s' } }";
const REVOKE: &str = "{ revoke = { lease = 7 } }";
const OUTAGE: &str = "{ crash = { member = 'all', for = '15s' } }";
const FAILOVER: &str = "{ crash = { member = 'leader' } }";
const DEMOTE: &str = "{ demote = {} }";
const HERD: &str = "herd = [{ leases = 3, ttl = '10s', renew_every = '3s' }]\nEXPECT";
const LOCK: &str = "{ recipe = { op = 'lock' } }";
const STANDBY: &str = "{ recipe = { op = 'lock', client = 'app-2' } }";
const REBUILD: &str = "{ rebuild = { member = 'leader', from_backup = true } }";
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
    lease_expires_with_its_keys: [GRANT, ATTACH], "EXPECT", ["item = 'a', holder = 'none', eventually = true", "within = '12s', item = 'a', holder = 7"];
    revoke_deletes_the_keys: [GRANT, OTHER, ATTACH, REVOKE, "{ lease-of = { item = 'b', answer = '?' } }"], "", ["not-found", "ok"];
    revoke_spares_other_leases: [GRANT, OTHER, REVOKE], "EXPECT", ["lease = 8, present = true", "lease = 7, present = true"];
    revoked_lease_cannot_be_renewed: [GRANT, REVOKE, "{ renew = { lease = 7, answer = '?' } }"], "", ["not-found", "ok"];
    renew_restarts_the_ttl: [GRANT, ATTACH, OTHER, "{ renew = { lease = 7 } }"], "EXPECT",
        ["lease = 7, remaining_at_least = '8s'", "lease = 7, remaining_at_most = '7s'"];
    detach_keeps_the_other_key: [GRANT, ATTACH, "{ detach = { lease = 7, items = ['a'] } }"], "EXPECT",
        ["lease = 7, items = ['b']", "lease = 7, items = ['a', 'b']"];
    key_switches_its_lease: [GRANT, OTHER, ATTACH, "{ attach = { lease = 8, items = ['a'] } }", REVOKE], "EXPECT",
        ["item = 'a', holder = 8", "item = 'a', holder = 7"];
    ttl_has_a_maximum: ["{ grant = { lease = 7, ttl = '200000d', answer = '?' } }"], "duration = '9s'", ["too-large", "exists"];
    lease_survives_a_failover: [GRANT, ATTACH, FAILOVER], "EXPECT", ["item = 'a', holder = 7", "lease = 7, items = []"];
    promotion_restarts_the_ttl: [GRANT, ATTACH, OTHER, FAILOVER], "EXPECT",
        ["lease = 7, remaining_at_least = '9s'", "lease = 7, remaining_at_most = '8s'"];
    new_primary_renews: [GRANT, FAILOVER, "{ renew = { lease = 7, answer = '?' } }"], "", ["ok", "not-found"];
    new_primary_expires: [GRANT, FAILOVER], "EXPECT", ["leases = 0, eventually = true", "within = '20s', lease = 7, present = true"];
    demoted_member_refuses_a_renew: [GRANT, DEMOTE, "{ renew = { lease = 7, answer = '?' } }"], LOCAL, ["not-primary", "ok"];
    demoted_member_expires_nothing: [GRANT, DEMOTE], format!("{LOCAL}\nEXPECT"), ["lease = 7, present = true", "lease = 7, present = false"];
    promoted_member_renews_again: [GRANT, DEMOTE, "{ promote = {} }", "{ renew = { lease = 7, answer = '?' } }"], LOCAL, ["ok", "not-primary"];
    recovery_keeps_the_keys: [GRANT, ATTACH, OUTAGE], "EXPECT", ["lease = 7, items = ['a', 'b']", "lease = 7, items = ['a']"];
    recovered_lease_can_be_revoked: [GRANT, OUTAGE, "{ revoke = { lease = 7, answer = '?' } }"], "", ["ok", "not-found"];
    revoked_lease_is_not_recovered: [GRANT, REVOKE, OUTAGE, "{ lookup = { lease = 7, answer = '?' } }"], "", ["not-found", "ok"];
}

questions! {
    lease_is_present_after_a_failover: [GRANT, FAILOVER], "EXPECT", ["lease = 7, present = true", "lease = 7, present = false"];
    lease_is_gone_eventually: [GRANT, FAILOVER], "EXPECT",
        ["lease = 7, present = false, eventually = true", "lease = 7, present = true, eventually = true"];
    revoke_ends_only_its_lease: [GRANT, OTHER, REVOKE], "EXPECT", ["lease = 7, present = false", "lease = 8, present = false"];
    revoke_leaves_one_lease: [GRANT, OTHER, REVOKE, OUTAGE], "EXPECT", ["leases = 1", "leases = 0"];
    revoke_deletes_the_host_key: [GRANT, ATTACH, REVOKE], "EXPECT", ["key = 'a', present = false", "key = 'a', present = true"];
    host_key_survives_an_outage: [GRANT, ATTACH, OUTAGE], "EXPECT", ["key = 'a', present = true", "key = 'a', present = false"];
    expiry_deletes_the_host_key: [GRANT, ATTACH], "EXPECT",
        ["key = 'b', present = false, eventually = true", "key = 'b', present = true, eventually = true"];
    refused_deletion_leaves_the_key: [GRANT, ATTACH, "{ refuse-deletion = { member = 'all' } }", REVOKE], "EXPECT",
        ["key = 'a', present = true", "key = 'a', present = false"];
    written_key_ends_with_its_lease: [GRANT, "{ host = { lease = 7, items = ['k'], payload = 'v' } }", REVOKE], "EXPECT",
        ["key = 'k', present = false", "key = 'k', present = true"];
    detached_item_has_no_holder: [GRANT, ATTACH, "{ detach = { lease = 7, items = ['a'] } }"], "EXPECT",
        ["item = 'a', holder = 'none'", "item = 'b', holder = 'none'"];
    held_item_cannot_be_claimed: [GRANT, OTHER, ATTACH, "{ claim = { lease = 8, items = ['a'], answer = ? } }"], "",
        ["{ not = 'ok' }", "'ok'"];
    dead_cluster_grants_nothing: ["{ kill = { member = 'all' } }", "{ grant = { ttl = '5s', answer = ? } }"], "",
        ["{ not = 'ok' }", "'ok'"];
    renew_is_not_refused_after_a_failover: [GRANT, FAILOVER, "{ renew = { lease = 7, answer = ? } }"], "",
        ["{ not = 'not-found' }", "'not-found'"];
    lease_outlives_a_long_demotion: [GRANT, "{ demote = { for = '30s' } }"], format!("{LOCAL}\nEXPECT"),
        ["lease = 7, present = true", "lease = 7, present = false"];
    demoted_leader_returns: ["{ demote = { member = 'leader', for = '5s' }, as = 'old' }"], "EXPECT",
        ["primary = 'old'", "primary = { not = 'old' }"];
    rebuild_retires_the_lease: [GRANT, REBUILD, "{ renew = { lease = 7, answer = '?' } }"], "", ["not-found", "ok"];
    rebuild_keeps_the_keys: [GRANT, ATTACH, REBUILD], "EXPECT", ["item = 'a', holder = 7", "item = 'a', holder = 'none'"];
    rebuild_ends_every_session: [REBUILD], HERD, ["lapsed = 3", "lapsed = 0"];
    short_outage_ends_no_session: ["{ crash = { member = 'all', for = '1s' } }"], HERD, ["lapsed = 0", "lapsed = 3"];
    holder_keeps_its_lock_in_a_failover: [LOCK, STANDBY, "{ stop = { member = 'leader' } }"], "EXPECT",
        ["lock = 'x', holder = 'app-1'", "lock = 'x', holder = 'app-2'"];
}
