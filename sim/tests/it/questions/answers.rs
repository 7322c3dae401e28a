//! A step's answer and a checker's verdict follow from what has happened, whatever the file expects.

use lessor_sim::record::report::Verdict;

use super::{assert_missed, clean, edited, findings, fuzz, replay, short};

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

const DEMOTED: &str = "log.name = 'local'
    step = [{ grant = { lease = 7, ttl = '30s' } }, { demote = { for = '20s' } },
    { at = '+1s', renew = { lease = 7, answer = 'not-primary' } }]";

#[test]
fn answer_is_that_of_the_last_attempt() {
    let refused = short(DEMOTED);
    assert_missed(
        &refused,
        "the first was answered not-primary; to ask about the first attempt, add `until = \"any\"`",
    );
    let advised = edited(&refused, "lease = 7, answer", "lease = 7, until = 'any', answer");
    clean(&advised, 0);
    assert_missed(&edited(&advised, "'not-primary'", "'ok'"), "was answered not-primary");

    let served = edited(&refused, "'not-primary'", "'ok'");
    let summary = fuzz(&served, 2, 0);
    assert!(
        summary.contains("in 2 seeds only a retry got the answer, at worst after 19"),
        "{summary}"
    );
    assert!(!fuzz(&edited(&served, "at = '+1s', ", ""), 2, 0).contains("retry"));
}

#[test]
fn until_none_sends_one_attempt() {
    let file = short(
        "step = [{ grant = { lease = 7, ttl = '30s' } }, { kill = { member = 'all', for = '3s' } },
        { at = '+0s', revoke = { lease = 7, until = 'none', answer = 'unknown' } }]",
    );
    clean(&file, 0);
    assert_missed(&edited(&file, "until = 'none', ", ""), "was answered ok");
}

#[test]
fn until_keeps_the_refusal_of_a_retry() {
    let file = short(
        "step = [{ lose-answers = { member = 'all', for = '1s' } },
        { at = '+0s', grant = { lease = 7, ttl = '30s', until = 'exists', answer = 'exists' } }]",
    );
    clean(&file, 0);
    assert_missed(&edited(&file, "until = 'exists', ", ""), "was answered ok");
}

#[test]
fn older_file_stops_at_its_answer() {
    let old = clean(&format!("schema = 12\n{DEMOTED}"), 0);
    let new = clean(&short(&edited(DEMOTED, "answer", "until = 'not-primary', answer")), 0);
    assert_eq!(old.trace.hash(), new.trace.hash());
}

#[test]
fn checks_of_leases_share_their_moment() {
    let file = short(
        "herd = [{ leases = 1, ttl = '10s', renew_every = '3s' }]\nstep = [{ grant = { lease = 7, ttl = '30s' } }]
        expect = [{ lease = 7, present = true }, { lease = 1000, present = true }, { leases = 1 }]",
    );
    assert_missed(&file, "the cluster has 2 leases");
    clean(&edited(&file, "{ leases = 1 }", "{ leases = 2 }, { leases = 1, eventually = true }"), 0);
}

#[test]
fn detached_key_stays() {
    let file = short(
        "step = [{ grant = { lease = 3, ttl = '5s' } }, { attach = { lease = 3, items = ['a'] } },
        { detach = { lease = 3, items = ['a'] } }, { crash = { member = 'all', for = '1s' } }]
        expect = [{ key = 'a', present = true, eventually = true }]",
    );
    clean(&file, 0);
    let attached_again =
        edited(&file, "{ crash", "{ attach = { lease = 3, items = ['a'] } }, { crash");
    assert_missed(&attached_again, "the key a is absent");
}

#[test]
fn demotion_that_ends_by_itself_is_vacuous() {
    let file = short(
        "members = 1\nstep = [{ grant = { lease = 7, ttl = '5s' } }, { demote = { for = '20s' } }]
        expect = [{ lease = 7, present = false }]",
    );
    let report = replay(&file, 0);
    assert_eq!(report.verdict(), Verdict::Vacuous);
    assert!(findings(&report)[0].contains("set `log.name = \"local\"`"), "{:?}", findings(&report));
    assert_missed(&format!("{file}\nlog.name = 'local'"), "lease 7 is present");
    // Another member takes over.
    let cluster = edited(&file, "members = 1", "members = 3");
    clean(&cluster, 0);
    // The modelled log elects after the response, and may elect the same member.
    let modelled = format!("{cluster}\nlog.name = 'modelled'");
    assert!((0..10).any(|seed| replay(&modelled, seed).verdict() == Verdict::Clean));
}

#[test]
fn kill_hits_in_every_round() {
    for fault in ["kill", "crash", "stop"] {
        let file = short(&format!(
            "step = [{{ grant = {{ lease = 7, ttl = '30s' }} }}, {{ repeat = 3, wait = '1s', {fault} = {{ member = 2 }} }}]
            expect = [{{ lease = 7, present = true }}]"
        ));
        let report = replay(&file, 0);
        assert_eq!(report.verdict(), Verdict::Vacuous);
        assert!(
            findings(&report)[0].contains("its member was down already"),
            "{:?}",
            findings(&report)
        );
        clean(&edited(&file, "member = 2", "member = 2, for = '1s'"), 0);
    }
}
