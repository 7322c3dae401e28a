//! Any duration can be a range.

use lessor_sim::scenario::Script;

use super::{clean, edited, line, replay, schema_8};
use crate::file_campaign::Directory;

#[test]
fn fixtures_round_trip_with_any_seed() {
    for text in [
        include_str!("../../fixtures/scenario-6.toml"),
        include_str!("../../fixtures/scenario-7.toml"),
        include_str!("../../fixtures/scenario-8.toml"),
        include_str!("../../fixtures/scenario-9.toml"),
        include_str!("../../fixtures/scenario-10.toml"),
    ] {
        let script = Script::from_toml("x", text).unwrap();
        let reseeded = script.with_seed(u64::MAX).to_toml();
        assert!(reseeded.contains(&format!("seed = {}", u64::MAX)));
        assert_eq!(replay(&reseeded, 5).trace.hash(), replay(text, 5).trace.hash());
    }
}

#[test]
fn saved_failure_has_the_draws_and_what_follows_from_them() {
    let text = schema_8(
        "network.latency = '1ms..9ms'\nherd = [{ leases = 1, ttl = '1s', renew_every = '1s..2s' }]\n\
         step = [{ at = '0s', slow-disk = { member = 'all', by = '1ms..9ms' } }, { at = '0s', recipe = { op = 'lock', hold = '0s..2s' } }]\n\
         expect = [{ at = '3s', leases = 0 }]",
    );
    let text = edited(&edited(&text, "\"1s\"", "'2s..2.6s'"), "20s", "3s..4s");
    let here = Directory::with(&[("a.toml", &text)]);
    let printed = here.sim("fuzz a.toml --seeds 1 --log raft --json all.json", 1);
    assert!(
        printed.contains("by = \"1ms..9ms\"") && !printed.contains("any member may"),
        "{printed}"
    );
    let file = &here.json("all.json")["files"][0];
    let saved = printed.split_once("for example in ").unwrap().1.lines().next().unwrap();
    let ranges = file["ranges"].as_array().unwrap();
    assert_eq!(ranges.len(), 6);
    for range in ranges {
        let value = std::time::Duration::from_millis(range["ms_by_seed"]["0"].as_u64().unwrap());
        let key = range["key"].as_str().unwrap();
        let field = format!("{key} = \"{}\"", lessor_sim::scenario::Span(value));
        assert_eq!(
            here.read(saved).matches(&field).count(),
            if key == "by" { 3 } else { 1 },
            "{field}"
        );
    }
    let trace = here.sim(&format!("replay {saved}"), 1);
    assert!(trace.contains("the log \"raft\"") && trace.contains("min_ttl 4s"), "{trace}");
    assert!(here.sim("merge all.json", 1).contains(saved));
}

#[test]
fn file_is_refused_if_any_draw_is_invalid() {
    for (body, valid, invalid, message) in [
        ("ending.at = '1s..X'", "20s", "21s", "after the end"),
        (
            "herd = [{ leases = 1, ttl = '9s', start = '0s..9s', over = '0s..X' }]",
            "11s",
            "12s",
            "past the end",
        ),
        ("expect = [{ from = '1s..X', to = '5s..9s', leases = 0 }]", "4s", "5s", "must be after"),
        ("step = [{ at = '1s', jump = { member = 1, by = '-2s..X' } }]", "-1s", "3s", "same sign"),
    ] {
        let text = edited(&schema_8(body), "20s", "20s..30s");
        Script::from_toml("x", &edited(&text, "X", valid)).unwrap();
        let error = Script::from_toml("x", &edited(&text, "X", invalid)).unwrap_err().to_string();
        assert!(error.starts_with("x:6: ") && error.contains(message), "{error}");
    }
    let text = edited(&schema_8(""), "\"1s\"", "'1s..2m'");
    let here = Directory::with(&[("a.toml", &text), ("b.toml", &schema_8(""))]);
    assert!(here.sim("fuzz . --seeds 1 --log raft", 0).contains("on raft it must be"));
}

#[test]
fn names_stay_text() {
    let text = schema_8(
        "step = [{ at = '0s', recipe = { op = 'lock', name = '1s..2s', hold = '1h' } },\n\
         { at = '1s', kill = { member = 'follower' }, as = 'all' }, { at = '2s', restart = { member = 'all' } }]\n\
         expect = [{ at = '5s', lock = '1s..2s', holder = 'app-1' }]",
    );
    line(&clean(&text, 0), "app-1 holds 1s..2s");
}
