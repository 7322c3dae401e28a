//! The serde types of a scenario file, before validation.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::Range;

use serde::{Deserialize, Deserializer, de};
use strum::VariantNames;
use toml::Spanned;
use toml::de::DeTable;

use super::part::PartName;
use super::span::{Span, SpanOrOff};
use super::step::Step;

/// The fields that all schema versions share.
#[derive(Deserialize)]
pub(super) struct Head {
    pub(super) schema: Spanned<u64>,
    #[serde(default)]
    pub(super) seed: u64,
}

impl Head {
    pub(super) fn of(document: &Spanned<DeTable<'_>>) -> Result<Self, toml::de::Error> {
        let fields = ["schema", "seed"].map(|key| document.get_ref().get_key_value(key));
        let fields = fields.into_iter().flatten().map(|(key, value)| (key.clone(), value.clone()));
        Self::deserialize(toml::Deserializer::from(Spanned::new(
            document.span(),
            fields.collect::<DeTable<'_>>(),
        )))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct File {
    #[expect(dead_code, reason = "read from the head, allowed here")]
    schema: u64,
    #[serde(default)]
    pub(super) seed: u64,
    #[serde(default, rename = "may_miss")]
    pub(super) may_miss: bool,
    #[serde(default)]
    pub(super) twins: bool,
    #[serde(default, rename = "commits_twice")]
    pub(super) commits_twice: bool,
    pub(super) forwards: Option<bool>,
    pub(super) retries: Option<bool>,
    pub(super) members: Spanned<i64>,
    pub(super) duration: Spanned<Span>,
    #[serde(rename = "ends_early")]
    pub(super) ends_early: Option<bool>,
    #[serde(rename = "times_from")]
    pub(super) times_from: super::Origin,
    pub(super) store: Option<PartName>,
    pub(super) host: Option<PartName>,
    #[serde(default)]
    pub(super) deployment: super::deployment::Keys,
    #[serde(default)]
    pub(super) config: Config,
    pub(super) log: Option<Spanned<Log>>,
    #[serde(default)]
    pub(super) disk: Disk,
    #[serde(default)]
    pub(super) network: Network,
    #[serde(default)]
    pub(super) clocks: Clocks,
    #[serde(default)]
    pub(super) clock: Vec<Clock>,
    #[serde(default)]
    pub(super) member: Vec<Member>,
    pub(super) ending: Option<Ending>,
    #[serde(default)]
    pub(super) step: Vec<Spanned<Step>>,
    #[serde(default)]
    pub(super) herd: Vec<Spanned<Herd>>,
    #[serde(default)]
    pub(super) expect: Vec<Spanned<Expect>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Config {
    pub(super) min_ttl: Option<Span>,
    pub(super) revoke_rate: Option<NonZeroU32>,
    pub(super) retry_interval: Option<Spanned<Span>>,
    pub(super) checkpoint_interval: Option<Spanned<SpanOrOff>>,
    pub(super) extend: Option<Span>,
    pub(super) request_timeout: Option<Span>,
    #[serde(rename = "subscriber_timeout", alias = "subscriber_patience")]
    pub(super) subscriber_patience: Option<Span>,
    pub(super) queue: Option<NonZeroU32>,
    #[serde(rename = "chunk_size", alias = "piece")]
    pub(super) piece: Option<NonZeroU32>,
    pub(super) lock_ttl: Option<Span>,
}

/// One member's overrides.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Member {
    pub(super) number: Spanned<i64>,
    pub(super) config: Config,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Log {
    pub(super) name: Option<PartName>,
    #[serde(default)]
    pub(super) required: bool,
    pub(super) commit_delay: Option<Span>,
    pub(super) apply_delay: Option<Span>,
    pub(super) confirm_delay: Option<Span>,
    pub(super) election_timeout: Option<Spanned<SpanOrOff>>,
    pub(super) compact_every: Option<NonZeroU32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Disk {
    pub(super) latency: Option<Span>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Network {
    pub(super) latency: Option<Span>,
    pub(super) jitter: Option<Span>,
    pub(super) loss_ppm: Option<Spanned<u32>>,
    pub(super) duplicate_ppm: Option<Spanned<u32>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Clocks {
    pub(super) bound_ppm: Option<Spanned<u32>>,
    pub(super) lessees_ppm: Option<Spanned<i32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Clock {
    pub(super) member: Spanned<i64>,
    pub(super) offset: Option<Span>,
    pub(super) drift_ppm: Option<Spanned<i32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ending {
    pub(super) at: Spanned<Span>,
    #[serde(default)]
    pub(super) core: Vec<Spanned<i64>>,
}

/// A request of a client or a host.
#[derive(Deserialize, VariantNames)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(super) enum Ask {
    Grant(Grant),
    GrantOnce(GrantOnce),
    Revoke(OfLease),
    Renew(OfLease),
    Attach(OfItems),
    Detach(OfItems),
    Claim(OfItems),
    Lookup(OfLease),
    TimeToLive(OfLease),
    Items(Items),
    Leases(Leases),
    LeaseOf(LeaseOf),
    Promote(OfHandle),
    Demote(OfHandle),
    Host(OfHost),
}

/// Adds the fields that all requests have. `serde(flatten)` would lose their spans, and accept unknown ones.
macro_rules! requests {
    ($($name:ident { $($(#[$attribute:meta])? $field:ident: $type:ty),* })*) => {$(
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(super) struct $name {
            $($(#[$attribute])? pub(super) $field: $type,)*
            pub(super) member: Option<Spanned<i64>>,
            pub(super) lessee: Option<String>,
            pub(super) answer: Option<super::ExpectedAnswer>,
            #[serde(alias = "patience")]
            pub(super) timeout: Option<Spanned<Span>>,
            pub(super) until: Option<super::Until>,
        }

        impl $name {
            pub(super) fn delivery(self) -> Delivery {
                let Self { member, lessee, answer, timeout, until, .. } = self;
                Delivery { member, lessee, answer, timeout, until }
            }
        }
    )*};
}

requests! {
    Grant { lease: Option<Spanned<i64>>, ttl: Spanned<Span> }
    GrantOnce { request: Spanned<u32>, ttl: Spanned<Span> }
    OfLease { lease: Spanned<i64> }
    OfItems { lease: Spanned<i64>, items: Vec<String> }
    OfHost { lease: Option<Spanned<i64>>, items: Vec<String>, #[serde(default)] payload: String }
    Items { lease: Spanned<i64>, after: Option<String>, limit: u32 }
    Leases { #[serde(default)] order: lessor::LeaseOrder, after: Option<Spanned<i64>>, limit: u32 }
    LeaseOf { item: String }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OfHandle {
    pub(super) member: Option<Spanned<i64>>,
    pub(super) answer: Option<super::ExpectedAnswer>,
    pub(super) until: Option<super::Until>,
}

impl OfHandle {
    pub(super) fn delivery(self) -> Delivery {
        let Self { member, answer, until } = self;
        Delivery { member, lessee: None, answer, timeout: None, until }
    }
}

/// The fields that all requests have.
pub(super) struct Delivery {
    pub(super) member: Option<Spanned<i64>>,
    pub(super) lessee: Option<String>,
    pub(super) answer: Option<super::ExpectedAnswer>,
    pub(super) timeout: Option<Spanned<Span>>,
    pub(super) until: Option<super::Until>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Herd {
    pub(super) name: Option<String>,
    pub(super) leases: Spanned<u32>,
    pub(super) first_lease: Option<Spanned<i64>>,
    pub(super) ttl: Spanned<Span>,
    pub(super) start: Option<Spanned<Span>>,
    pub(super) over: Option<Spanned<Span>>,
    pub(super) renew_every: Option<Spanned<Span>>,
    pub(super) until: Option<Spanned<Span>>,
    pub(super) items: Option<u32>,
    #[serde(alias = "patience")]
    pub(super) timeout: Option<Spanned<Span>>,
    pub(super) keep_alive: Option<bool>,
    pub(super) drift_ppm: Option<Spanned<i32>>,
    pub(super) client: Option<Spanned<Client>>,
    pub(super) pings: Option<Spanned<bool>>,
    pub(super) writes: Option<Spanned<bool>>,
    pub(super) endpoints: Option<Spanned<u32>>,
}

/// A foreign client that a herd imitates.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Client {
    Etcd,
}

/// An expectation about a point in time or an interval.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Expect {
    #[expect(dead_code, reason = "taken out before, and listed among the allowed keys here")]
    pub(super) within: Option<Spanned<Span>>,
    #[expect(dead_code, reason = "as `within`")]
    pub(super) wait: Option<Spanned<Span>>,
    #[expect(dead_code, reason = "as `within`")]
    pub(super) eventually: Option<bool>,
    pub(super) at: Option<Spanned<Span>>,
    pub(super) member: Option<Spanned<i64>>,
    pub(super) lease: Option<Spanned<i64>>,
    pub(super) present: Option<Spanned<bool>>,
    pub(super) remaining_at_least: Option<Spanned<Span>>,
    pub(super) remaining_at_most: Option<Spanned<Span>>,
    pub(super) items: Option<Spanned<Vec<String>>>,
    pub(super) item: Option<Spanned<String>>,
    pub(super) key: Option<Spanned<String>>,
    pub(super) holder: Option<Spanned<toml::Value>>,
    pub(super) lock: Option<Spanned<String>>,
    pub(super) holders_at_most: Option<Spanned<u32>>,
    pub(super) lapsed: Option<Spanned<u32>>,
    pub(super) primary: Option<Spanned<OrNone>>,
    pub(super) leases: Option<Spanned<u32>>,
    pub(super) from: Option<Spanned<Span>>,
    pub(super) to: Option<Spanned<Span>>,
    pub(super) every: Option<Spanned<Span>>,
    pub(super) expired_at_least: Option<Spanned<u32>>,
    pub(super) expired_at_most: Option<Spanned<u32>>,
}

impl Expect {
    /// The fields that are present, each with its location.
    pub(super) fn given(&self) -> Vec<(&'static str, Range<usize>)> {
        fn location<T>(field: &Option<Spanned<T>>) -> Option<Range<usize>> {
            field.as_ref().map(Spanned::span)
        }
        let fields = [
            ("at", location(&self.at)),
            ("member", location(&self.member)),
            ("lease", location(&self.lease)),
            ("present", location(&self.present)),
            ("remaining_at_least", location(&self.remaining_at_least)),
            ("remaining_at_most", location(&self.remaining_at_most)),
            ("items", location(&self.items)),
            ("item", location(&self.item)),
            ("key", location(&self.key)),
            ("holder", location(&self.holder)),
            ("lock", location(&self.lock)),
            ("holders_at_most", location(&self.holders_at_most)),
            ("lapsed", location(&self.lapsed)),
            ("primary", location(&self.primary)),
            ("leases", location(&self.leases)),
            ("from", location(&self.from)),
            ("to", location(&self.to)),
            ("every", location(&self.every)),
            ("expired_at_least", location(&self.expired_at_least)),
            ("expired_at_most", location(&self.expired_at_most)),
        ];
        fields.into_iter().filter_map(|(name, location)| Some((name, location?))).collect()
    }
}

/// A number, or the word `"none"`.
#[derive(Clone, Copy)]
pub(super) struct OrNone(pub(super) Option<i64>);

impl<'de> Deserialize<'de> for OrNone {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = OrNone;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a whole number or \"none\"")
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<OrNone, E> {
                Ok(OrNone(Some(number)))
            }

            fn visit_str<E: de::Error>(self, word: &str) -> Result<OrNone, E> {
                if word == "none" {
                    return Ok(OrNone(None));
                }
                Err(E::invalid_value(de::Unexpected::Str(word), &self))
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}
