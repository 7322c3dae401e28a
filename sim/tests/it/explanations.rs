//! `why` and `shrink` show the event that has decided a failure, or say that they cannot.

use crate::file_campaign::Directory;

const LEASES: &str =
    "{ grant = { lease = 1, ttl = '60s' } }, { attach = { lease = 1, items = ['a', 'b'] } },
    { grant = { lease = 2, ttl = '60s' } }";
const NOISE: &str = "{ crash = { member = 'leader', for = '2s' } }, { isolate = { member = 'follower', for = '2s' } }";

/// The steps and checks of each file, and the event that decides it.
const FILES: [(&str, &str); 12] = [
    ("LEASES, { attach = { lease = 2, items = ['a'] } }, NOISE, { revoke = { lease = 2 } }]
      expect = [{ lease = 1, items = ['a', 'b'] }]", "attach a to lease 2"),
    ("{ grant = { lease = 3, ttl = '6s' } }, NOISE, { wait = '9s', renew = { lease = 3, answer = 'ok' } }]", "expired: 3"),
    ("LEASES, { attach = { lease = 2, items = ['a'] } }, NOISE, { claim = { lease = 1, items = ['a'], answer = 'ok' } }]",
     "attach a to lease 2"),
    ("LEASES, { attach = { lease = 2, items = ['a'] } }, { revoke = { lease = 2 } }, NOISE]
      expect = [{ key = 'a', present = true }]", "revoke lease 2"),
    ("LEASES, { detach = { lease = 1, items = ['b'] } }, NOISE]\nexpect = [{ lease = 1, items = ['a', 'b'] }]", "detach b"),
    ("LEASES, { grant = { lease = 3, ttl = '4s' } }, { attach = { lease = 3, items = ['a'] } }, NOISE]
      expect = [{ wait = '9s', item = 'a', holder = 1 }]", "attach a to lease 3"),
    ("LEASES, { revoke = { lease = 1 } }, NOISE, { renew = { lease = 1, answer = 'ok' } }]", "revoke lease 1"),
    ("LEASES, { grant = { lease = 3, ttl = '4s' } }, NOISE]\nexpect = [{ wait = '9s', leases = 3 }]", "expired: 3"),
    ("LEASES, { revoke = { lease = 1 } }, { grant = { lease = 1, ttl = '60s' } }, NOISE]
      expect = [{ lease = 1, items = ['a', 'b'] }]", "revoke lease 1"),
    ("LEASES, { wait = '20s', lookup = { lease = 1 } }, NOISE]\nexpect = [{ lease = 1, remaining_at_most = '45s' }]", "(promote)"),
    ("{ recipe = { op = 'lock', ttl = '3s' } }, { recipe = { op = 'lock', client = 'app-2' } }, NOISE,
      { client = { client = 'app-1', action = 'kill' } }]\nexpect = [{ lock = 'x', holder = 'app-1' }]", "kill"),
    ("LEASES, { kill = { member = 'follower', for = '2s' } }, { stop = { member = 'leader', for = '9s' }, as = 'old' }]
      expect = [{ within = '5s', primary = 'old' }]", "stop"),
];

#[test]
fn why_and_shrink_show_the_deciding_event() {
    let unexplained = FILES.iter().flat_map(|(body, event)| {
        let body = body.replace("LEASES", LEASES).replace("NOISE", NOISE);
        let text = format!("schema = 13\nlog.name = 'modelled'\nstep = [{body}");
        let here = Directory::with(&[("a.toml", &text)]);
        let outputs =
            ["why a.toml --time 1h", "shrink a.toml -o b.toml --time 1h"].map(|it| here.sim(it, 1));
        let shows = move |output: &String| {
            output.lines().any(|it| it.starts_with("  |") && it.contains(event))
        };
        outputs
            .into_iter()
            .filter(move |it| !shows(it))
            .map(move |it| format!("{event} is not in: {it}"))
    });
    assert_eq!(Vec::from_iter(unexplained).join("\n"), "");
}

/// A file in which lease 1 never gets the item would miss the expectation too.
#[test]
fn shrunk_file_loses_what_the_original_has_lost() {
    let text = format!(
        "schema = 13\nlog.name = 'local'\nexpect = [{{ lease = 1, items = ['a', 'b'] }}]
        step = [{LEASES}, {{ attach = {{ lease = 2, items = ['a'] }} }}]"
    );
    let here = Directory::with(&[("a.toml", &text)]);
    let printed = here.sim("shrink a.toml -o b.toml --time 1h", 1);
    assert!(printed.contains("attach a, b to lease 1"), "{printed}");
}

#[test]
fn why_says_that_it_cannot_name_a_cause() {
    let text = "schema = 13\nlog.name = 'local'\nstep = [{ renew = { lease = 1, answer = 'ok' } }]";
    let printed = Directory::with(&[("a.toml", text)]).sim("why a.toml --time 1h", 1);
    assert!(printed.contains("no event can be named as the cause"), "{printed}");
}

#[test]
fn time_limit_ends_the_first_replay() {
    let text =
        "schema = 13\nduration = '3h'\nherd = [{ leases = 50, ttl = '9s', renew_every = '3s' }]
        expect = [{ leases = 0 }]";
    let here = Directory::with(&[("a.toml", text)]);
    for command in ["why", "shrink"] {
        let printed = here.sim(&format!("{command} a.toml --time 1ms"), 4);
        assert!(printed.contains("the time ran out during its first replay"), "{printed}");
    }
}
