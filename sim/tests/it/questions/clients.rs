//! Whether a session survives depends on its client.

use lessor_sim::scenario::Script;

use super::{
    LOGS, assert_missed, clean, edited, file, fuzz, line, on, replay, schema_8, shipped, short,
};
use crate::file_campaign::Directory;

/// The expected losses are those of real clusters, by `just consumers sessions`.
#[test]
fn etcd_client_loses_what_a_real_one_does() {
    for (fault, losers) in [
        ("kill = { member = 'leader', for = '10s' }", [false, false, false]),
        ("pause = { member = 'leader', for = '3s' }", [false, false, false]),
        ("isolate = { member = 'leader', for = '20s' }", [false, false, false]),
        ("crash = { member = 'leader', for = '10s' }", [true, false, false]),
        ("pause = { member = 'follower', for = '1m' }", [true, true, false]),
    ] {
        let text = schema_8(&format!(
            "herd = [{{ leases = 12, ttl = '10s', client = 'etcd' }}, {{ leases = 12, ttl = '20s', client = 'etcd' }},\n\
             {{ leases = 12, ttl = '20s', client = 'etcd', pings = true }}]\n\
             step = [{{ at = '2s', {fault} }}]\nexpect = [{{ from = '0s', to = '25s', lapsed = 0 }}]"
        ));
        let here = Directory::with(&[("a.toml", &edited(&text, "n = '20s'", "n = '25s'"))]);
        for log in LOGS {
            let printed = here.sim(
                &format!("fuzz a.toml --start 1 --seeds 1 --log {log} --json a.json"),
                losers[0].into(),
            );
            assert!(printed.contains("herd-3 is etcd's Go client with pings"), "{printed}");
            assert_eq!(printed.contains("0 of 12 in herd-3"), losers[0], "{printed}");
            let lapses = &here.json("a.json")["files"][0]["expectations"][0]["lapses"];
            for (herd, loses) in ["herd-1", "herd-2", "herd-3"].into_iter().zip(losers) {
                let lost = lapses[herd]["1"]["count"].as_u64().unwrap();
                assert!(lost < 12 && (lost > 0) == loses, "{herd}: {printed}");
            }
        }
    }
}

#[test]
fn etcd_client_follows_redirects_and_gives_up_for_good() {
    let text = schema_8(
        "forwards = false\nherd = [{ leases = 6, ttl = '6s', client = 'etcd' }]\n\
         step = [{ at = '2s', kill = { member = 'leader', for = '7s' } }]\n\
         expect = [{ at = '20s', lapsed = 0 }, { at = '20s', leases = 6 }]",
    );
    clean(&text, 0);
    assert_missed(&edited(&text, "'leader'", "'all'"), "the cluster has 0 leases");
}

#[test]
fn shipped_sessions_survive_each_fault() {
    for name in ["failover", "which-ttl-survives"] {
        for fault in ["kill =", "pause =", "isolate =", "stop ="] {
            for log in LOGS {
                clean(&on(log, &edited(&shipped(name), "crash =", fault)), 0);
            }
        }
    }
}

#[test]
fn deaf_follower_costs_a_few_short_sessions() {
    let text = short(
        "herd = [{ leases = 60, ttl = '8s', client = 'etcd', pings = true }]\nlog.name = 'modelled'\n\
         step = [{ block = { from = 'leader', to = 'follower', for = '8s' } }]\nexpect = [{ lapsed = 0 }]",
    );
    let printed = fuzz(&text, 12, 1);
    let lapsed = printed.split_once("clients that lapsed: ").unwrap().1.split(' ').next().unwrap();
    assert!((1..100).contains(&lapsed.parse().unwrap()), "{printed}");
    fuzz(&edited(&text, "ttl = '8s'", "ttl = '10s'"), 12, 0);
}

#[test]
fn only_a_writer_lapses_on_slow_disks() {
    let text = schema_8(
        "herd = [{ leases = 1, ttl = '10s', renew_every = '2s', writes = true }]\n\
         step = [{ at = '3s', slow-disk = { member = 'all', by = '8s' } }]\nexpect = [{ at = '20s', lapsed = 0 }]",
    );
    for log in LOGS {
        assert_missed(&on(log, &text), "could not renew in time");
        clean(&on(log, &edited(&text, "'8s'", "'80ms'")), 0);
        clean(&on(log, &format!("may_miss = true\n{}", edited(&text, "true", "false"))), 0);
    }
}

#[test]
fn only_schema_8_forwards_by_default() {
    let body = "herd = [{ leases = 3, ttl = '12s', keep_alive = true }]\n\
        step = [{ at = '2s', pause = { member = 'leader', for = '3s' } }]\nexpect = [{ at = '20s', lapsed = 0 }]";
    for log in LOGS {
        clean(&on(log, &schema_8(body)), 0);
        assert_missed(&on(log, &file(body)), "`forwards = true`");
    }
}

#[test]
fn guards_spread_over_the_members() {
    for over in ["0s", "2s"] {
        let body = format!(
            "herd = [{{ leases = 9, ttl = '9s', keep_alive = true, over = '{over}' }}]\n\
             step = [{{ at = '5s', pause = {{ member = 'follower', for = '1m' }} }}]\nexpect = [{{ at = '20s', lapsed = 3 }}]"
        );
        clean(&schema_8(&body), 0);
    }
}

#[test]
fn etcd_client_forwards_in_any_schema() {
    let text = file(
        "herd = [{ leases = 12, ttl = '6s', client = 'etcd' }]\n\
        step = [{ at = '3s..5s', crash = { member = 'follower' } }]\nexpect = [{ at = '20s', lapsed = 0 }]",
    );
    assert!(!fuzz(&text, 1, 1).contains("no member forwards"));
    assert!(fuzz(&format!("forwards = false\n{text}"), 1, 0).contains("no member forwards"));
}

#[test]
fn client_with_one_endpoint_waits_for_its_member() {
    for client in ["client = 'etcd'", "renew_every = '2s'"] {
        let text = format!(
            "schema = 9\nherd = [{{ leases = 6, ttl = '10s', {client}, endpoints = 1 }}]\n\
            step = [{{ stop = {{ member = 'follower', for = '11s' }} }}]\nexpect = [{{ lapsed = 0 }}]"
        );
        assert_missed(&text, "2 clients could not renew");
        clean(&edited(&text, "11s", "2s"), 0);
        clean(&edited(&text, ", endpoints = 1", ""), 0);
    }
}

#[test]
fn machine_without_power_is_silent_to_loops() {
    let text = schema_8(
        "herd = [{ leases = 6, ttl = '6s', renew_every = '2s', timeout = '5s' }]\n\
        step = [{ at = '5s', crash = { member = 'follower' } }]\nexpect = [{ at = '20s', lapsed = 0 }]",
    );
    assert_missed(&text, "2 clients could not renew");
    line(&replay(&text, 0), "unacknowledged");
    clean(&edited(&text, "crash", "kill"), 0);
    clean(&edited(&text, "timeout = '5s'", "timeout = '2s'"), 0);
}

#[test]
fn cut_link_loses_sessions_to_the_retransmission_timer() {
    let text = "schema = 9\nherd = [{ leases = 100, ttl = '20s', client = 'etcd' }]\n\
        step = [{ lose-requests = { member = 'all', for = '8s' } }]\nexpect = [{ lapsed = 0 }]";
    assert_missed(text, "could not renew in time");
    clean(&edited(text, "8s", "6s"), 0);
}

#[test]
fn clients_reach_a_member_only_once_it_has_joined() {
    for client in ["client = 'etcd'", "renew_every = '1s', timeout = '9s'", "keep_alive = true"] {
        let text = format!(
            "schema = 9\nmembers = 4\nherd = [{{ leases = 12, ttl = '6s', {client} }}]\n\
            step = [{{ at = '15s', join = {{ member = 4 }} }}]\nexpect = [{{ lapsed = 0 }}, {{ leases = 12 }}]"
        );
        clean(&text, 0);
    }
}

#[test]
fn conflicting_settings_are_refused() {
    for (keys, message) in [
        ("client = 'zk'", "allowed: etcd"),
        ("client = 'etcd', keep_alive = true", "remove `keep_alive`"),
        ("client = 'etcd', renew_every = '1s'", "remove `renew_every`"),
        ("pings = true", "`pings` needs"),
        ("writes = true", "`writes` needs"),
        ("writes = true, renew_every = '1s', items = 0", "`writes` needs"),
    ] {
        let text = schema_8(&format!("herd = [{{ leases = 1, ttl = '9s', {keys} }}]"));
        let error = Script::from_toml("x", &text).unwrap_err().to_string();
        assert!(error.starts_with("x:6: ") && error.contains(message), "{error}");
    }
}

#[test]
fn guarantee_of_hours_does_not_lapse() {
    let text = super::short(
        "log.name = 'local'\nherd = [{ leases = 1, ttl = '6h', renew_every = '2h' }]\nexpect = [{ lapsed = 0 }]",
    );
    super::clean(&text, 0);
}
