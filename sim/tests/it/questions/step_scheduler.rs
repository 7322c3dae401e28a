//! Steps without times follow one another, so that a plain question gets its true answer.

use lessor_sim::record::report::Verdict;

use super::{Directory, assert_missed, clean, edited, fuzz, line, replay, shipped, short};

const GRANT: &str = "{ grant = { lease = 7, ttl = '30s' } }";

fn clean_on_seeds(text: &str) {
    for seed in 0..6 {
        clean(text, seed);
    }
}

#[test]
fn lease_survives_a_power_loss_and_still_expires() {
    let text = short(&format!(
        "step = [{GRANT}, {{ crash = {{ member = 'all', for = '2s' }} }}]\n\
         expect = [{{ lease = 7, present = true }}, {{ lease = 7, present = false, eventually = true }}]"
    ));
    clean_on_seeds(&text);
}

#[test]
fn within_counts_from_the_effect() {
    let text = short(&format!(
        "step = [{GRANT}, {{ crash = {{ member = 'leader', when = 'after-commit', for = '10s' }} }}]\n\
         expect = [{{ within = '200ms', primary = 'any' }}]"
    ));
    assert_missed(&text, "primary");
    clean(&edited(&text, "200ms", "5s"), 0);
}

#[test]
fn demote_has_the_start_times_of_a_fault() {
    let text = short(
        "log.name = 'modelled'\nherd = [{ leases = 1, ttl = '4s', renew_every = '3s' }]\n\
         step = [{ demote = { member = 'leader' } }]\nexpect = [{ lapsed = 0 }]",
    );
    let verdicts = Vec::from_iter((0..30).map(|seed| replay(&text, seed).verdict()));
    assert!(verdicts.contains(&Verdict::Safety) && verdicts.contains(&Verdict::Clean));
}

#[test]
fn waits_do_not_use_up_a_lease() {
    clean_on_seeds(&short(
        "step = [{ grant = { lease = 7, ttl = '20s' } }, { crash = { member = 'leader', for = '2s' } },\n\
         { renew = { lease = 7, answer = 'ok' } }]\nexpect = [{ within = '1s', lease = 7, present = true }]",
    ));
}

#[test]
fn promote_reaches_a_demoted_standalone_member() {
    clean_on_seeds(&short(
        "log.name = 'local'\nstep = [{ grant = { lease = 7, ttl = '10s' } }, { at = '+2s', demote = {} },\n\
         { at = '+20s', promote = {} }]\n\
         expect = [{ within = '5s', lease = 7, present = true }, { within = '15s', lease = 7, present = false }]",
    ));
}

#[test]
fn request_is_retried_until_served() {
    let text = short(
        "step = [{ grant = { lease = 7, ttl = '1m' } }, { crash = { member = 'all', for = '4s' } },\n\
         { at = '+2s', revoke = { lease = 7 } }]\nexpect = [{ within = '1s', lease = 7, present = false }]",
    );
    clean_on_seeds(&text);
    let unserved = edited(&edited(&text, ", for = '4s'", ""), "expect", "# expect");
    assert_eq!(replay(&unserved, 0).verdict(), Verdict::Vacuous);
    clean(&edited(&unserved, "{ lease = 7 }", "{ lease = 7, answer = 'unknown' }"), 0);
}

#[test]
fn repeat_resolves_its_role_in_each_round() {
    let text = shipped("lease-outlives-repeated-failovers");
    let report = clean(&text, 0);
    let crashes = report.trace.lines().iter().filter(|it| it.words.contains("power lost"));
    let members = Vec::from_iter(crashes.map(|it| it.member.unwrap()));
    assert_eq!(members.len(), 20);
    assert!(members.iter().all(|(_, role)| *role == 'P'), "{members:?}");
    assert_eq!(fuzz(&text, 2, 0).matches("crash = ").count(), 1);
    assert_missed(&edited(&text, "+6s", "+15s"), "web");
}

#[test]
fn shipped_scenarios_fail_when_negated() {
    for name in ["lease-survives-a-demotion", "lease-survives-a-power-loss"] {
        assert_missed(
            &edited(&shipped(name), "[{ lease = 7, items = [\"web\", ", "[{ lease = 7, items = ["),
            "web",
        );
    }
    let report = clean(&shipped("crash-between-expiry-and-delete"), 0);
    assert!(line(&report, "power lost").at < line(&report, "delete lease 7").at);
}

#[test]
fn shrink_keeps_the_subject() {
    let text = short(
        "log.name = 'local'\nstep = [{ grant = { lease = 7, ttl = '2m' } },\n\
         { at = '+1s', attach = { lease = 7, items = ['web'] } }, { at = '+3s', revoke = { lease = 7 } }]\n\
         expect = [{ within = '1s', item = 'web', holder = 7 }]",
    );
    let here = Directory::with(&[("a.toml", &text)]);
    here.sim("shrink a.toml -o b.toml", 1);
    let shrunk = here.read("b.toml");
    assert!(["grant =", "attach =", "revoke ="].iter().all(|it| shrunk.contains(it)), "{shrunk}");
}

#[test]
fn shrink_keeps_the_client() {
    let text = short(
        "log.name = 'local'\nherd = [{ leases = 3, ttl = '6s', renew_every = '2s', timeout = '700ms' }]\n\
         step = [{ pause = { member = 1, for = '1s' } }, { lose-requests = { member = 1, for = '9s' } }]\n\
         expect = [{ lapsed = 0 }]",
    );
    let here = Directory::with(&[("a.toml", &text)]);
    here.sim("shrink a.toml -o b.toml", 1);
    let shrunk = here.read("b.toml");
    assert!(shrunk.contains("timeout = \"700ms\"") && !shrunk.contains("pause ="), "{shrunk}");
}

#[test]
fn why_spares_a_fault_that_was_repaired() {
    let text = short(
        "log.name = 'local'\nherd = [{ leases = 1, ttl = '20s', renew_every = '4s' }]\n\
         step = [{ kill = { member = 1 } }, { at = '+1s', restart = { member = 1 } },\n\
         { at = '+35s', lose-requests = { member = 1, for = '30s' } }]\nexpect = [{ lapsed = 0 }]",
    );
    let output = Directory::with(&[("a.toml", &text)]).sim("why a.toml", 1);
    let (_, decisive) = output.split_once("the failure rate rises").expect(&output);
    assert!(decisive.contains("lose-requests") && !decisive.contains("kill"), "{output}");
}
