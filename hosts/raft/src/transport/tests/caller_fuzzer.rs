//! Connects callers with all kinds of certificate to one member, while its settings and its known addresses change.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use lessor::MemberId;
use test_support::certificates::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use test_support::certificates::{Authority, authority, issue};
use test_support::fuzz::{Case, Fuzzer, when};

use crate::transport::caller::{Caller, Credential};
use crate::transport::dialer::{Dialer, Source};
use crate::transport::handshake::{Endpoint, Hello};
use crate::transport::platform::TokioPlatform;
use crate::{Security, Tls};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 20,
    steps: 20,
    situations: &["a caller becomes known", "a known host is forgotten"],
};
/// The member's certificate names the first host, but its address may have another.
const HOSTS: [&str; 4] = ["own.test", "other.test", "third.test", "10.0.0.1"];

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

/// What a caller is entitled to.
#[derive(PartialEq, Debug)]
enum Standing {
    Peer,
    Client,
    /// The caller becomes a peer once a member is at one of these hosts.
    Waiting(BTreeSet<&'static str>),
    /// The caller stays a peer, although no member may be at these hosts any longer.
    Known(BTreeSet<&'static str>),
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
    let mut peer_hosts = [None; 2];
    let mut is_shared = false;
    let mut is_restricted = false;
    let mut callers = Vec::new();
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
                let peer = case.index(peer_hosts.len());
                let host = case.pick(&HOSTS);
                case.say(|| format!("  peer {peer} is at {host}"));
                peer_hosts[peer] = Some(host);
                dialer.learn(MemberId(2 + peer as u64), Source::Replicated, format!("{host}:2380"));
            }
            Step::Connect => {
                let hosts = Vec::from_iter(HOSTS.into_iter().filter(|_| case.one_in(3)));
                let usages = case.pick(&[&[][..], &[ClientAuth], &[ClientAuth, ServerAuth]]);
                case.say(|| format!("  for {hosts:?} and {usages:?}"));
                let standing = if is_restricted {
                    Standing::Peer
                } else if usages == [ClientAuth] {
                    Standing::Client
                } else if is_shared {
                    Standing::Waiting(hosts.iter().copied().collect())
                } else {
                    Standing::Peer
                };
                let credential = handshake(&member, &load(&root, &other, &hosts, usages)).await;
                callers.push((Caller::new(credential, &dialer), standing));
            }
            Step::ConnectAsOwn => {
                let credential = handshake(&member, &member).await;
                callers.push((Caller::new(credential, &dialer), Standing::Peer));
            }
        }
        let known = BTreeSet::from_iter(peer_hosts.into_iter().flatten().chain([own_host]));
        for (position, (caller, standing)) in callers.iter_mut().enumerate() {
            match standing {
                Standing::Waiting(hosts) if !hosts.is_disjoint(&known) => {
                    case.reach("a caller becomes known", step == Step::Learn);
                    *standing = Standing::Known(hosts.clone());
                }
                Standing::Known(hosts) => {
                    case.reach("a known host is forgotten", hosts.is_disjoint(&known));
                }
                Standing::Peer | Standing::Client | Standing::Waiting(_) => {}
            }
            let is_untrusted = matches!(standing, Standing::Client | Standing::Waiting(_));
            assert_eq!(caller.is_untrusted(), is_untrusted, "caller {position} is {standing:?}");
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
