//! A step's answer and a checker's verdict follow from what has happened, whatever the file expects.

use lessor_sim::record::report::Verdict;

use super::{assert_missed, clean, edited, replay, short};

#[test]
fn retry_is_ok_only_after_its_own_attempt() {
    let grant = "grant = { lease = 9, ttl = '30s', answer = 'ok' }";
    let revoke = "revoke = { lease = 9, answer = 'ok' }";
    let lost = "{ lose-answers = { member = 'all', for = '1s' } }";
    for (before, request, refusal) in
        [(String::new(), grant, "exists"), (format!("{{ {grant} }},"), revoke, "not-found")]
    {
        let file = |first: &str| {
            short(&format!(
                "may_miss = true\nstep = [{before}{first}{lost}, {{ at = '+0s', {request} }}]"
            ))
        };
        let own = clean(&file(""), 0).trace.to_string();
        assert!(own.contains(&refusal.replace('-', " ")), "{own}");
        assert_missed(&file(&format!("{{ {request} }},")), &format!("was answered {refusal}"));
    }
}

#[test]
fn each_round_draws_anew() {
    let file = short(
        "log.name = 'local'\nstep = [{ grant = { lease = 5, ttl = '10s' } },
        { wait = '1s..11s', repeat = 100, renew = { lease = 5, answer = 'ok' } }]",
    );
    for seed in 0..3 {
        assert_eq!(replay(&file, seed).verdict(), Verdict::Safety, "seed {seed}");
        clean(&edited(&file, "11s", "9s"), seed);
    }
}

#[test]
fn throttled_disk_excuses_a_handover() {
    let file = "schema = 12\nstep = [{ wait = '7s', stop = { member = 'leader' } },
        { at = '+1ms', throttle-disk = { member = 'all', bytes_per_second = 1000, for = '10s' } }]";
    clean(file, 0);
    let calm = clean("schema = 12\nstep = [{ wait = '7s', stop = { member = 'leader' } }]", 0);
    assert_eq!(calm.judged.of("L15"), 1);
}
