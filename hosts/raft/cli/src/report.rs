//! The status of a group, as a table or as JSON.

use lessor::{LogIndex, MemberId};
use lessor_raft::internal::SavedLog;
use lessor_raft::{MemberState, Status};
use serde_json::{Value, json};

/// A member, its address, and its status or why there is none.
pub(crate) type Found = (MemberId, String, Result<Status, String>);

/// Returns the leader according to the member that has seen the latest term.
pub(crate) fn leader(found: &[Found]) -> Option<MemberId> {
    let answers = found.iter().filter_map(|(_, _, answer)| answer.as_ref().ok());
    answers.max_by_key(|status| (status.term, status.leader.is_some()))?.leader
}

pub(crate) fn as_table(found: &[Found]) -> String {
    let width = found.iter().map(|(_, address, _)| address.len()).max().unwrap_or(0).max(7);
    let digits = found.iter().map(|(id, ..)| id.to_string().len()).max().unwrap_or(0).max(6);
    let answers = found.iter().filter_map(|(_, _, answer)| answer.as_ref().ok());
    // After a recovery, terms and indexes have 16 digits.
    let numbers = answers.clone().flat_map(|status| [status.term.0, status.applied.0]);
    let wide = numbers.max().unwrap_or(0).to_string().len();
    let columns = |[term, applied, behind, last_term, last_index]: [&str; 5]| {
        let cells = [(term, 4), (applied, 8), (behind, 8), (last_term, 9), (last_index, 10)];
        cells.map(|(text, least)| format!("{text:>0$}", wide.max(least))).join("  ")
    };
    let header = columns(["term", "applied", "behind", "last-term", "last-index"]);
    let mut table = format!("{:<digits$}  {:<width$}  role      {header}\n", "member", "address");
    let leader = leader(found);
    let of_leader: Vec<_> = answers.flat_map(|status| &status.members).collect();
    for (member, address, answer) in found {
        let status = match answer {
            Ok(status) => status,
            Err(why) => {
                table += &format!("{member:<digits$}  {address:<width$}  {why}\n");
                continue;
            }
        };
        let seen = of_leader.iter().find(|other| other.member == *member);
        let role = match seen {
            _ if leader == Some(*member) => "leader",
            _ if status.state == MemberState::Removed => "removed",
            Some(seen) if !seen.votes => "learner",
            None if status.state == MemberState::Joining => "joining",
            Some(_) | None => "follower",
        };
        let behind = seen.map_or("-".to_owned(), |seen| seen.behind.to_string());
        let term = status.term.0.to_string();
        let applied = status.applied.0.to_string();
        let last_term = status.last_term.to_string();
        let last_index = status.last_index.0.to_string();
        let numbers = columns([&term, &applied, &behind, &last_term, &last_index]);
        table += &format!("{member:<digits$}  {address:<width$}  {role:<8}  {numbers}\n");
    }
    match leader {
        Some(leader) if found.iter().any(|(member, ..)| *member == leader) => {}
        Some(leader) => table += &format!("member {leader} leads\n"),
        None => table += "no member leads\n",
    }
    for (member, _, answer) in found {
        if let Ok(Status { wait: Some(wait), .. }) = answer {
            table += &format!("member {member} is {wait}\n");
        }
    }
    table
}

pub(crate) fn as_json(found: &[Found]) -> Value {
    let member = |(member, address, answer): &Found| match answer {
        Ok(status) => json!({ "member": member.0, "address": address, "status": status }),
        Err(why) => json!({ "member": member.0, "address": address, "error": why }),
    };
    json!({
        "leader": leader(found).map(|leader| leader.0),
        "members": found.iter().map(member).collect::<Vec<_>>(),
    })
}

pub(crate) fn store_as_text(LogIndex(applied): LogIndex, log: Option<&SavedLog>) -> String {
    let Some(SavedLog { member, bar, last: (term, LogIndex(index)), .. }) = log else {
        return format!("in no group, applied {applied}");
    };
    let barred = if bar.is_some() { ", barred" } else { "" };
    format!("member {member}, applied {applied}, last-term {term}, last-index {index}{barred}")
}

pub(crate) fn store_as_json(applied: LogIndex, log: Option<&SavedLog>) -> Value {
    json!({
        "member": log.map(|log| log.member),
        "applied": applied,
        "last_term": log.map(|log| log.last.0),
        "last_index": log.map(|log| log.last.1),
        "barred": log.is_some_and(|log| log.bar.is_some()),
    })
}

/// Turns the numbers beyond 2^53 into strings, because JavaScript and jq would round them.
pub(crate) fn exact(value: Value) -> Value {
    match value {
        Value::Number(number) if number.as_u64() > Some(1 << 53) => number.to_string().into(),
        Value::Array(values) => values.into_iter().map(exact).collect(),
        Value::Object(fields) => fields.into_iter().map(|(key, it)| (key, exact(it))).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}
