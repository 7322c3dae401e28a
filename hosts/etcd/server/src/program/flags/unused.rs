//! The flags of etcd that have no meaning here: all of 3.5, and those of 3.4 and 3.6 that deployments still pass.

pub(super) enum Treatment {
    /// The flag tunes etcd's internals, or asks for no more than this server does.
    Ignore,
    /// The flag is refused, with this reason or alternative.
    Refuse(&'static str),
}

const IGNORED_BOOLEANS: &str = "debug enable-log-rotation enable-pprof enable-v2 initial-election-tick-advance \
    pre-vote socket-reuse-address socket-reuse-port strict-reconfig-check unsafe-no-fsync";
const IGNORED_VALUES: &str = "auth-token-ttl backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
    bcrypt-cost client-cert-file client-key-file discovery-fallback discovery-proxy discovery-srv-name \
    feature-gates grpc-keepalive-min-time log-format log-package-levels log-rotation-config-json logger max-learners \
    max-snapshots max-wals metrics proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval \
    proxy-write-timeout raft-read-timeout raft-write-timeout self-signed-cert-validity snapshot-count \
    v2-deprecation wal-dir warning-unary-request-duration";
/// These flags, and those of the next list, are accepted with or without the prefix `experimental-`.
const EXPERIMENTAL_BOOLEANS: &str = "compact-hash-check-enabled enable-distributed-tracing enable-lease-checkpoint \
    enable-lease-checkpoint-persist initial-corrupt-check memory-mlock peer-skip-client-san-verification \
    stop-grpc-service-on-defrag txn-mode-write-with-shared-buffer";
const EXPERIMENTAL_VALUES: &str = "backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes \
    compact-hash-check-time compaction-batch-limit compaction-sleep-interval corrupt-check-time \
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name downgrade-check-time enable-v2v3 snapshot-catchup-entries warning-apply-duration";

const NO_USERS: &str = "there are no users or roles; use client certificates";
const OWN_CERTIFICATES: &str = "it generates no certificates; give the files of your own";
const ANY_OF_THE_AUTHORITY: &str = "every certificate of a trusted authority is accepted; give this listener an authority of its own";
const NO_REVOCATION: &str =
    "revocation lists are not read; use short-lived certificates, which are reloaded";
const ONE_CERTIFICATE: &str =
    "--peer-cert-file serves for both directions; give it serverAuth and clientAuth";
const NO_DISCOVERY: &str = "there is no discovery; list the members in --initial-cluster";

/// The refused flags: each has its name, its harmless value, and the reason why other values are refused.
const REFUSED: &[(&str, &str, &str)] = &[
    ("auth-token", "simple", NO_USERS),
    ("auto-tls", "false", OWN_CERTIFICATES),
    ("client-cert-allowed-cn", "", ANY_OF_THE_AUTHORITY),
    ("client-cert-allowed-hostname", "", ANY_OF_THE_AUTHORITY),
    ("client-crl-file", "", NO_REVOCATION),
    ("discovery", "", NO_DISCOVERY),
    ("discovery-srv", "", NO_DISCOVERY),
    ("host-whitelist", "*", "the Host header is not checked; use client certificates"),
    ("peer-auto-tls", "false", OWN_CERTIFICATES),
    ("peer-client-cert-file", "", ONE_CERTIFICATE),
    ("peer-client-key-file", "", ONE_CERTIFICATE),
    ("peer-crl-file", "", NO_REVOCATION),
    ("proxy", "off", "there is no proxy mode; every member forwards to the leader"),
    // This setting is not etcd's own. A popular container image uses it to turn on authentication.
    ("root-password", "", NO_USERS),
];

/// Returns whether an unused flag is a boolean, or `None` if `name` is not one of these flags.
pub(super) fn is_boolean(name: &str) -> Option<bool> {
    let has = |list: &str, name| list.split_whitespace().any(|it| it == name);
    let graduated = name.strip_prefix("experimental-").unwrap_or(name);
    if has(IGNORED_BOOLEANS, name) || has(EXPERIMENTAL_BOOLEANS, graduated) {
        return Some(true);
    }
    if has(IGNORED_VALUES, name) || has(EXPERIMENTAL_VALUES, graduated) {
        return Some(false);
    }
    REFUSED
        .iter()
        .find(|(refused, ..)| *refused == name)
        .map(|(_, harmless, _)| *harmless == "false")
}

pub(super) fn treatment(name: &str, value: &str) -> Option<Treatment> {
    let is_false = is_boolean(name)? && ["0", "f", "false"].contains(&&*value.to_lowercase());
    let asks = |harmless: &str| !(value.is_empty() || value == harmless || is_false);
    let refused = REFUSED.iter().find(|(refused, harmless, _)| *refused == name && asks(harmless));
    Some(refused.map_or(Treatment::Ignore, |(.., why)| Treatment::Refuse(why)))
}
