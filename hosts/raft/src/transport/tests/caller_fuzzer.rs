//! Connects callers with all kinds of certificate to one member, while its settings and its known addresses change.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use lessor::MemberId;
use test_support::certificates::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use test_support::certificates::{Authority, authority, issue};
use test_support::fuzz::{Case, Fuzzer, when};

use crate::transport::caller::Credential;
use crate::transport::dialer::{Dialer, Source};
use crate::transport::handshake::{Callee, Endpoint, Hello};
use crate::transport::platform::TokioPlatform;
use crate::{Security, Tls};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 30,
    steps: 30,
    situations: &["a listed host", "a host that is only announced", "a member at an unknown host"],
};
/// The member's certificate names the first host, but its address may have another.
const HOSTS: [&str; 4] = ["own.test", "other.test", "third.test", "10.0.0.1"];
/// Any caller can supply the last two.
const SOURCES: [Source; 4] =
    [Source::Configured, Source::Replicated, Source::Announced, Source::LastWorking];

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(run(case));
    });
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Share(bool),
    Restrict,
    Reload,
    Learn,
    Connect,
    /// A caller connects with the member's own certificate.
    ConnectAsOwn,
}

async fn run(case: &mut Case<Step>) {
    let directory = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| directory.path().join(name));
    let root = authority("root", None);
    let member = load(&root, &own, &HOSTS[..1], &[]);
    let own_host = case.pick(&HOSTS[..2]);
    let endpoint = Endpoint::new(Arc::new(TokioPlatform::current()), Security::None);
    let hello = Hello::of_member("leases", MemberId(1), &format!("{own_host}:2380"));
    let dialer = Dialer::new(endpoint, hello);
    let mut peer_hosts = BTreeMap::new();
    let mut is_shared = false;
    let mut is_restricted = false;
    let operator = Hello::of_admin("leases", MemberId(1));
    while let Some(step) = case.next(|offers| {
        offers.add(if is_shared { 1 } else { 6 }, Step::Share(!is_shared));
        offers.optional(when(!is_restricted, 1), Step::Restrict);
        offers.optional(2, Step::Reload);
        offers.add(4, Step::Learn);
        offers.add(6, Step::Connect);
        offers.add(1, Step::ConnectAsOwn);
    }) {
        case.say(|| format!("{step:?}"));
        match step {
            Step::Share(value) => {
                is_shared = value;
                member.set_shared_with_clients(value);
            }
            Step::Restrict => {
                is_restricted = true;
                assert!(member.restrict(Arc::new(|_| Ok(()))).is_none());
            }
            Step::Reload => {
                load(&root, &own, &HOSTS[..1], &[]);
                assert!(member.reload().unwrap());
            }
            Step::Learn => {
                let peer = MemberId(2 + case.below(2));
                let host = case.pick(&HOSTS);
                let source = case.pick(&SOURCES);
                case.say(|| format!("  peer {peer} is at {host}, by {source:?}"));
                peer_hosts.insert((peer, source), host);
                dialer.learn(peer, source, format!("{host}:2380"));
            }
            Step::Connect => {
                let hosts = Vec::from_iter(HOSTS.into_iter().filter(|_| case.one_in(3)));
                let usages = case.pick(&[&[][..], &[ClientAuth], &[ClientAuth, ServerAuth]]);
                let mut hello = operator.clone();
                hello.callee = case.one_in(4).then_some(Callee { store: 7, start: None });
                case.say(|| format!("  for {hosts:?} and {usages:?}, to {:?}", hello.callee));
                let names = |sources: &[Source]| {
                    let mut known = peer_hosts.iter();
                    known
                        .any(|((_, source), host)| sources.contains(source) && hosts.contains(host))
                };
                let is_listed = hosts.contains(&own_host) || names(&SOURCES[..2]);
                let expected = if is_restricted || usages == [ClientAuth] {
                    is_restricted
                } else if is_shared {
                    let knows_store = hello.callee.is_some();
                    case.reach("a listed host", is_listed && !knows_store);
                    case.reach("a member at an unknown host", !is_listed && knows_store);
                    case.reach(
                        "a host that is only announced",
                        !is_listed && !knows_store && names(&SOURCES[2..]),
                    );
                    is_listed || knows_store
                } else {
                    true
                };
                let credential = handshake(&member, &load(&root, &other, &hosts, usages)).await;
                assert_eq!(
                    credential.is_trusted(&hello, &dialer),
                    expected,
                    "whether the caller is trusted"
                );
            }
            Step::ConnectAsOwn => {
                let credential = handshake(&member, &member).await;
                assert!(
                    credential.is_trusted(&operator, &dialer),
                    "the own certificate is untrusted"
                );
            }
        }
    }
}

/// Writes a new certificate with its key to `path`, and loads it.
fn load(root: &Authority, path: &Path, hosts: &[&str], usages: &[ExtendedKeyUsagePurpose]) -> Tls {
    let identity = issue(root, hosts, |it| it.extended_key_usages = usages.into());
    let authorities = path.with_extension("ca");
    std::fs::write(&authorities, root.pem()).unwrap();
    std::fs::write(path, identity.pem()).unwrap();
    Tls::load(authorities, path, path).unwrap()
}

async fn handshake(member: &Tls, caller: &Tls) -> Credential {
    let (near, far) = tokio::io::duplex(1 << 16);
    let both = futures_util::future::try_join(
        member.accept(Box::new(near)),
        caller.connect(Box::new(far), HOSTS[0]),
    );
    let ((_, credential), _) = both.await.unwrap();
    credential
}
