//! The output says what was done, and calls each thing by its name.

use crate::compatibility::events_in;
use crate::file_campaign::Directory;

const HERD: &str = "schema = 13\nlog.name = 'local'\nduration = '5s'
    herd = [{ leases = 2, ttl = '3s', renew_every = '1s' }]\nexpect = [{ leases = 2 }]";

#[test]
fn clean_campaign_says_what_it_did() {
    let printed = Directory::with(&[]).sim("fuzz --seeds 6", 0);
    let line = printed.lines().find(|line| line.starts_with("simulated ")).unwrap();
    assert!(line.contains("power cut") && line.ends_with(" properties"), "{printed}");
}

#[test]
fn counts_are_printed_on_request() {
    let here = Directory::with(&[("a.toml", HERD)]);
    assert!(!here.sim("replay a.toml", 0).contains("this second"));
    assert!(here.sim("replay a.toml --counts", 0).contains("this second: 2 renewed"));
}

#[test]
fn missed_expectation_keeps_its_name_in_a_bundle_and_its_command_in_a_page() {
    let here = Directory::with(&[("a.toml", &HERD.replace("{ leases = 2 }", "{ leases = 3 }"))]);
    assert!(here.sim("bundle a.toml", 0).contains("a.zip: expectation failed, hash"));
    here.sim("run a.toml", 1);
    let events = events_in(&here.read("target/sim/runs/a/timeline.html"));
    assert!(events.contains(" replay target/sim/runs/a/scenario.toml\""));
}

#[test]
fn only_a_syntax_error_is_called_invalid_toml() {
    let file = |value| format!("schema = 13\ndeployment.election_ticks = {value}");
    let here = Directory::with(&[("value.toml", &file("101")), ("syntax.toml", &file("1 0"))]);
    let error = here.sim("replay value.toml", 2);
    assert!(
        error.contains("`election_ticks` in deployment is invalid: it is 101; use 3 to 100"),
        "{error}"
    );
    assert!(here.sim("replay syntax.toml", 2).contains("this is not valid TOML"));
}
