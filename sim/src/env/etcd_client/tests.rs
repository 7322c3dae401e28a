//! The client alone, against members that respond at once.

use lessor::Ttl;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;

use super::*;

const fn serving(process: u64) -> Reach {
    Reach::Serving { process, leaderless: Duration::ZERO }
}

/// Runs a client for two minutes, and returns its outputs with their milliseconds. After its first renew, `fault`
/// gives the state of a member from the seconds since, and from whether that renew went there.
fn run(
    seed: u64,
    ttl: u64,
    pings: bool,
    fault: impl Fn(u64, bool) -> Reach,
) -> Vec<(u128, Output)> {
    let servers = Servers {
        count: 3,
        endpoint: None,
        forward: true,
        election_timeout: Duration::from_secs(1),
    };
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut now = Duration::ZERO;
    let mut client = EtcdClient::new(now, pings, servers, &mut random);
    let fault = &fault;
    let mut first = None;
    let mut outputs = Vec::new();
    for _ in 0..10_000 {
        let reach = move |member| first.map_or(serving(1), |it| fault(now.as_secs(), it == member));
        let output = client.poll(now, &reach, &mut random);
        outputs.extend(output.map(|it| (now.as_millis(), it)));
        if output == Some(Output::GaveUp) || now.as_secs() >= 120 {
            return outputs;
        }
        if let Some(Output::Renew(member)) = output
            && let Reach::Serving { leaderless, .. } = reach(member)
        {
            first.get_or_insert(member);
            let renewed =
                leaderless.is_zero().then_some(Response::Renewed { ttl: Ttl::from_secs(ttl) });
            client.handle_response(now, now, member, &renewed.ok_or(RequestError::Unknown));
        }
        now = client.poll_timeout(now).max(now);
    }
    panic!("the client spins at {now:?}");
}

fn first_break(outputs: &[(u128, Output)]) -> Option<(u128, &str)> {
    outputs
        .iter()
        .find_map(|(at, it)| if let Output::Broken(_, why) = it { Some((*at, *why)) } else { None })
}

fn survives(outputs: &[(u128, Output)]) -> bool {
    outputs.last().is_some_and(|(_, output)| *output != Output::GaveUp)
}

#[test]
fn healthy_stream_stays_and_renews_at_ticks() {
    for (ttl, interval) in [(5, 2_000), (10, 3_500), (100, 33_500)] {
        let outputs = run(0, ttl, true, |_, _| serving(1));
        assert!(outputs.len() > 3);
        assert!(outputs.windows(2).all(|it| it[1] == (it[0].0 + interval, it[0].1)), "{outputs:?}");
    }
}

#[test]
fn only_a_ping_leaves_a_frozen_member() {
    let frozen = |_, is_own| if is_own { Reach::Frozen { process: 1 } } else { serving(1) };
    for ttl in 2..60 {
        assert!(!survives(&run(ttl, ttl, false, frozen)), "{ttl}");
        assert!(ttl == 16 || survives(&run(ttl, ttl, true, frozen)) == (ttl > 16), "{ttl}");
    }
    // The new stream opens 0.5 s after this deadline, so the phase of its check decides.
    let survivors = (0..100).filter(|seed| survives(&run(*seed, 16, true, frozen))).count();
    assert!((30..70).contains(&survivors), "{survivors}");
}

#[test]
fn power_loss_ends_by_timeout_or_by_a_retransmission() {
    let outage = |second, is_own| match (is_own, second) {
        (false, _) => serving(1),
        (true, ..20) => Reach::Silent,
        (true, _) => serving(2),
    };
    assert_eq!(first_break(&run(0, 30, false, outage)), Some((23_440, "connection reset")));
    let with_pings = run(0, 15, true, outage);
    assert!(matches!(first_break(&with_pings), Some((11_400..11_700, "connection timed out"))));
    assert!(survives(&with_pings) && !survives(&run(0, 15, false, outage)));
}

#[test]
fn server_ends_a_stream_that_it_cannot_serve() {
    for (longest, expected) in [(60, (3_000, "no leader")), (1, (17_000, "request timed out"))] {
        let outputs = run(0, 30, false, |second, is_own| {
            let leaderless = Duration::from_secs(if is_own { second.min(longest) } else { 0 });
            Reach::Serving { process: 1, leaderless }
        });
        assert_eq!(first_break(&outputs), Some(expected));
        assert!(survives(&outputs));
    }
}

#[test]
fn dial_follows_the_retries_of_linux() {
    let mut random = ChaCha8Rng::seed_from_u64(0);
    let mut channel = Channel::new(Duration::ZERO, 1..=1, false);
    let mut now = Duration::ZERO;
    let retries = [(); 8].map(|()| {
        channel.connect(now, &|_| Reach::Silent, &mut random);
        now = channel.poll_timeout(None).unwrap();
        now.as_secs()
    });
    assert_eq!(retries, [1, 2, 3, 4, 5, 7, 11, 19]);
}

#[test]
fn backoff_outlasts_an_outage() {
    let outage = |second, _| if second < 52 { Reach::Refusing } else { serving(2) };
    for seed in 0..20 {
        // The dials begin at 33.5 s, and come about 16 and 26 s later.
        let outputs = run(seed, 100, false, outage);
        let (again, _) = outputs[1..].iter().find(|it| matches!(it.1, Output::Renew(_))).unwrap();
        assert!((52_000..65_000).contains(again) && again % 500 != 0, "{outputs:?}");
    }
}

#[test]
fn gives_up_or_renews_after_any_faults() {
    let mut survivors = 0;
    for seed in 0..300 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let kinds =
            [serving(1), serving(2), Reach::Frozen { process: 1 }, Reach::Refusing, Reach::Silent];
        let faults = [(); 12].map(|()| kinds[random.next_u32() as usize % kinds.len()]);
        let outputs = run(seed, 5 + seed % 40, seed % 2 == 0, |second, is_own| {
            let period = usize::try_from(second / 5).unwrap();
            faults.get(2 * period + usize::from(is_own)).copied().unwrap_or(serving(2))
        });
        survivors += usize::from(survives(&outputs));
        assert!(
            matches!(
                outputs.last(),
                Some((..80_000, Output::GaveUp) | (100_000.., Output::Renew(_)))
            ),
            "{seed}: {outputs:?}"
        );
    }
    assert!((50..250).contains(&survivors), "{survivors}");
}
