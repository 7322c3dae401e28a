//! Validates `[[expect]]` tables: each must have one subject and be satisfiable.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use lessor::{Item, LeaseId};
use serde::Deserialize as _;
use toml::Spanned;

use super::check::{Checker, Diagnostic, diagnostic, items, lease, positive};
use super::file::{self, OrNone};
use super::operation::Workload;
use super::recipe::{CLIENTS, Op};
use super::variables::Variables;
use super::{Condition, LockHolders, Script, ScriptExpect, Start};

impl Checker {
    /// Validates the next expectation of a scenario whose steps are complete.
    pub(super) fn expectation(
        &self,
        scenario: &Script,
        line: usize,
        expect: &Spanned<file::Expect>,
        (variables, is_other): (Variables, bool),
    ) -> Result<ScriptExpect, Diagnostic> {
        let location = expect.span();
        let expect = expect.get_ref();
        let given = expect.given();
        let mut about = given.iter().filter_map(|(name, location)| {
            FORMS.iter().find(|(subject, _)| subject == name).map(|form| (form, location))
        });
        let Some(((subject, fields), _)) = about.next() else {
            return Err(diagnostic(
                location,
                format!("an expectation must say what it is about; {EXPECTATIONS}"),
            ));
        };
        if let Some(((other, _), location)) = about.next() {
            let message =
                format!("an expectation is about one thing, not both `{subject}` and `{other}`");
            return Err(diagnostic(location.clone(), message + "; write two"));
        }
        if let Some((name, location)) =
            given.iter().find(|(name, _)| name != subject && !fields.contains(name))
        {
            let fields = fields.join(", ");
            let message = format!("`{name}` cannot be used with `{subject}`; allowed: {fields}");
            return Err(diagnostic(location.clone(), message));
        }
        let needs = |what: &str| diagnostic(location.clone(), format!("`{subject}` needs {what}"));
        let times = if expect.every.is_some() {
            "`from` and `to`"
        } else {
            "`at`, the time of the check, or else `from` and `to`"
        };
        let (at, to) = self.times(expect)?.ok_or_else(|| needs(times))?;
        let mut member = expect.member.as_ref().map(|member| self.member(member)).transpose()?;
        let condition = if let Some(id) = &expect.lease {
            of_lease(lease(id)?, expect)?.ok_or_else(|| {
                needs("`present`, `items`, `remaining_at_least` or `remaining_at_most`")
            })?
        } else if let Some(item) = &expect.item {
            let holder = expect.holder.as_ref().ok_or_else(|| needs("`holder`"))?;
            let id = OrNone::deserialize(holder.get_ref().clone()).map_err(|_| {
                diagnostic(holder.span(), "the `holder` of an item is a lease's number or \"none\"")
            })?;
            Condition::Holder(
                item.get_ref().as_str().into(),
                number(&Spanned::new(holder.span(), id), lease)?,
            )
        } else if let Some(key) = &expect.key {
            let present = expect.present.as_ref().ok_or_else(|| needs("`present`"))?;
            Condition::Key(key.get_ref().as_str().into(), value(present))
        } else if let Some(lock) = &expect.lock {
            let holders = lock_holders(expect).ok_or_else(|| {
                needs("either `holder`, which is a client's name, \"any\" or \"none\", or `holders_at_most`")
            })?;
            check_lock(scenario, lock.get_ref(), &holders)
                .map_err(|it| diagnostic(lock.span(), it))?;
            Condition::Lock(lock.get_ref().as_str().into(), holders)
        } else if let Some(primary) = &expect.primary {
            member = number(primary, |member| self.member(member))?;
            if is_other { Condition::OtherPrimary } else { Condition::Primary }
        } else if let Some(count) = &expect.lapsed {
            Condition::Lapsed(value(count) as usize)
        } else if let Some(count) = &expect.leases {
            Condition::Leases(value(count) as usize)
        } else {
            expired(expect, location)?
        };
        let position = scenario.expects.len();
        Ok(ScriptExpect {
            position,
            line,
            at,
            start: Start::Fixed,
            to,
            member,
            condition,
            variables,
        })
    }

    /// The instant, or both ends of the period; `None` if the table has neither, or both.
    fn times(
        &self,
        expect: &file::Expect,
    ) -> Result<Option<(Duration, Option<Duration>)>, Diagnostic> {
        match (&expect.at, &expect.from, &expect.to) {
            (Some(at), None, None) => Ok(Some((self.moment("at", at)?, None))),
            (None, Some(from), Some(to)) => {
                if self.moment("from", from)? >= self.moment("to", to)? {
                    let message = format!(
                        "`to` is {}, but must be after `from` at {}",
                        value(to),
                        value(from)
                    );
                    return Err(diagnostic(to.span(), message));
                }
                Ok(Some((value(from).0, Some(value(to).0))))
            }
            _ => Ok(None),
        }
    }
}

fn expired(expect: &file::Expect, location: Range<usize>) -> Result<Condition, Diagnostic> {
    let bounds = (&expect.expired_at_least, &expect.expired_at_most);
    in_order("expired", bounds)?;
    let at_least = bounds.0.as_ref().map(value);
    let at_most = bounds.1.as_ref().map(value);
    if at_least.is_none() && at_most.is_none() {
        return Err(diagnostic(location, "`every` needs `expired_at_least` or `expired_at_most`"));
    }
    let every = positive("every", expect.every.as_ref().expect("no other subject is left"))?;
    Ok(Condition::Expired { every, at_least, at_most })
}

fn lock_holders(expect: &file::Expect) -> Option<LockHolders> {
    match (&expect.holder, &expect.holders_at_most) {
        (None, Some(most)) => Some(LockHolders::AtMost(value(most) as usize)),
        (Some(holder), None) => Some(match holder.get_ref().as_str()? {
            "none" => LockHolders::None,
            "any" => LockHolders::Any,
            client => LockHolders::Only(client.to_owned()),
        }),
        _ => None,
    }
}

/// Rejects a lock or a holder that no `recipe` step names. Drawn operations and applications have other locks.
fn check_lock(scenario: &Script, lock: &str, holders: &LockHolders) -> Result<(), String> {
    let actions = || scenario.steps.iter().map(|step| &step.action);
    if !scenario.has_recipes() || actions().any(|it| it.workload() == Some(&Workload::Recipes {})) {
        return Ok(());
    }
    let contends = |op| matches!(op, Op::Lock | Op::TryLock | Op::Campaign);
    let recipes = actions().filter_map(|action| action.recipe());
    let recipes =
        Vec::from_iter(recipes.filter(|it| contends(it.op) && it.name() == lock.as_bytes()));
    let campaigns = recipes.iter().filter(|it| it.op == Op::Campaign).count();
    let clients = BTreeSet::from_iter(recipes.iter().filter_map(|it| Some(CLIENTS[it.client()?])));
    if recipes.is_empty() {
        Err(format!(
            "no `recipe` step locks or campaigns for {lock:?}; give the `name` of one, by default \"x\""
        ))
    } else if (1..recipes.len()).contains(&campaigns) {
        Err(format!(
            "{lock:?} is both a lock and an election, which do not exclude each other; rename one"
        ))
    } else if let LockHolders::Only(client) = holders
        && !clients.contains(client.as_str())
    {
        let clients = Vec::from_iter(clients).join(", ");
        Err(format!(
            "`holder` is {client:?}, which never asks for {lock:?}; allowed: {clients}, any, none"
        ))
    } else {
        Ok(())
    }
}

/// The expectation about a lease, if the table has one.
fn of_lease(id: LeaseId, expect: &file::Expect) -> Result<Option<Condition>, Diagnostic> {
    let bounds = (&expect.remaining_at_least, &expect.remaining_at_most);
    in_order("remaining", bounds)?;
    let [at_least, at_most] =
        [bounds.0, bounds.1].map(|bound| bound.as_ref().map(|b| b.get_ref().0));
    let remaining = (at_least.is_some() || at_most.is_some()).then_some(Condition::Remaining {
        lease: id,
        at_least,
        at_most,
    });
    if let Some(from) = expect.from.as_ref().filter(|_| remaining.is_some()) {
        let message = "the time left is read by a lookup, so it cannot be checked throughout a period; use `at`";
        return Err(diagnostic(from.span(), message));
    }
    let held = expect.items.as_ref().map(|keys| {
        let sorted: BTreeSet<Item> = items(keys.get_ref()).into_iter().collect();
        Condition::Items(id, sorted.into_iter().collect())
    });
    let more = match (remaining, held, &expect.items) {
        (Some(_), Some(_), Some(items)) => {
            let message = "`items` and `remaining` need an expectation each; write two";
            return Err(diagnostic(items.span(), message));
        }
        (remaining, held, _) => remaining.or(held),
    };
    match (&expect.present, more) {
        (Some(present), Some(_)) if !*present.get_ref() => {
            let message = "a lease that is not present has no items and no time left";
            Err(diagnostic(present.span(), message))
        }
        // Any other expectation about a lease implies that it is present.
        (_, Some(more)) => Ok(Some(more)),
        (present, None) => {
            Ok(present.as_ref().map(|there| Condition::Present(id, *there.get_ref())))
        }
    }
}

/// Rejects a lower bound above the upper bound.
fn in_order<T: PartialOrd>(
    name: &str,
    (at_least, at_most): (&Option<Spanned<T>>, &Option<Spanned<T>>),
) -> Result<(), Diagnostic> {
    match (at_least, at_most) {
        (Some(least), Some(most)) if least.get_ref() > most.get_ref() => {
            let message = format!("`{name}_at_most` is less than `{name}_at_least`");
            Err(diagnostic(most.span(), message))
        }
        _ => Ok(()),
    }
}

fn value<T: Copy>(field: &Spanned<T>) -> T {
    *field.get_ref()
}

/// Converts a number, or returns `None` for `"none"`.
fn number<T>(
    number: &Spanned<OrNone>,
    meaning: impl FnOnce(&Spanned<i64>) -> Result<T, Diagnostic>,
) -> Result<Option<T>, Diagnostic> {
    let OrNone(Some(found)) = *number.get_ref() else { return Ok(None) };
    meaning(&Spanned::new(number.span(), found)).map(Some)
}

/// Each subject of an expectation, and the fields that may accompany it.
const FORMS: [(&str, &[&str]); 8] = [
    (
        "lease",
        &[
            "at",
            "from",
            "to",
            "member",
            "present",
            "items",
            "remaining_at_least",
            "remaining_at_most",
        ],
    ),
    ("item", &["at", "from", "to", "member", "holder"]),
    ("key", &["at", "from", "to", "member", "present"]),
    ("primary", &["at", "from", "to"]),
    ("leases", &["at", "from", "to", "member"]),
    ("lock", &["at", "from", "to", "holder", "holders_at_most"]),
    ("lapsed", &["at", "from", "to"]),
    ("every", &["from", "to", "expired_at_least", "expired_at_most"]),
];
const EXPECTATIONS: &str =
    "allowed: lease, item, key, primary, leases, lock, lapsed, or every to count expiries";
