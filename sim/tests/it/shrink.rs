//! What the command `shrink` keeps of a question.

/// Returns what `shrink` prints about a file that misses an expectation.
fn shrunk(body: &str) -> String {
    let text = format!("schema = 8\nduration = '9s'\n{body}");
    crate::file_campaign::Directory::with(&[("a.toml", &text)])
        .sim("shrink a.toml -o b.toml --time 1h", 1)
}

#[test]
fn missed_holder_keeps_its_clients() {
    let printed = shrunk(
        "step = [{ at = '1s', recipe = { client = 'app-1', op = 'lock', hold = '1h' } },\n\
         { at = '2s', recipe = { client = 'app-2', op = 'lock', hold = '1h' } },\n\
         { at = '2s', recipe = { client = 'app-3', op = 'lock', name = 'y' } },\n\
         { at = '3s', client = { client = 'app-1', action = 'kill', lasts = '1h' } }]\n\
         expect = [{ at = '4s', lock = 'x', holder = 'app-2' }]",
    );
    assert!(printed.contains("4 steps → 3 steps"), "{printed}");
    assert_eq!(printed.matches("hold = \"1h\"").count(), 2, "{printed}");
}

#[test]
fn result_has_answers_and_keeps_clear_of_start_up() {
    let printed = shrunk(
        "step = [{ at = '3s', grant = { lease = 7, ttl = '9s' } },\n\
         { at = '5s', revoke = { lease = 7, answer = 'not-found' } }]",
    );
    assert!(!printed.contains("at = \"0s") && !printed.contains("ms\"\ngrant"), "{printed}");
    assert_eq!(printed.matches("answer = \"ok\"").count(), 1, "{printed}");
    assert!(printed.contains("fails on 20 of 20 other seeds\n"), "{printed}");
}

#[test]
fn miss_without_a_cause_loses_its_faults_and_why_names_the_expiry() {
    let text =
        "schema = 11\nlog.name = 'modelled'\nexpect = [{ lease = 5, present = true }]\nstep = [
        { grant = { lease = 5, ttl = '5s' } },
        { kill = { member = 'follower', for = '10s' } },
        { isolate = { member = 'follower', for = '2s' } }]";
    let here = crate::file_campaign::Directory::with(&[("a.toml", text)]);
    let printed = here.sim("shrink a.toml -o b.toml --time 1h", 1);
    assert!(printed.contains("3 steps → 1 step,"), "{printed}");
    let printed = here.sim("why a.toml --time 1h", 1);
    assert!(printed.contains("expired: 5") && !printed.contains("sweep"), "{printed}");
}
