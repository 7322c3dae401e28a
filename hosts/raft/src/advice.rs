//! What is wrong with a member and what its operator can do about it. A message is rendered from these values, and is
//! never parsed.

use std::path::{Path, PathBuf};

/// A condition, and the ways out of it.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    condition: String,
    /// Each advice, after the words that say when it applies.
    options: Vec<(&'static str, Advice)>,
}

/// One thing that an operator can do. The procedures are those of docs/operate/recovery.md.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Advice {
    /// Start the member again.
    Restart,
    /// Correct the settings, as this text says.
    Reconfigure(String),
    /// Run a newer release.
    Upgrade,
    /// Put the missing or damaged store back.
    PutStoreBack,
    /// Put the missing or damaged journal back.
    PutJournalBack,
    /// Replace the member, whose files may still be needed.
    Replace,
    /// Replace the member, which has no data.
    ReplaceEmpty,
    /// Add the member to the group that was recovered without it.
    Rejoin,
    /// Lift the store's bar.
    Resume,
    /// Lift the bar of a superseded store.
    ResumeAfterRehearsal,
    /// Serve a copy of the store apart from both groups.
    ReadCopy,
    /// Restore a backup.
    Restore,
    /// Force a new group from the store that has the newest log.
    ForceNewest,
    /// Force a new group from this store, with the program that can apply its log.
    ForceWithHost,
    /// Force a new group from this store, without the damaged part of its journal.
    Salvage,
    /// Repeat the operation that took the store out of its group.
    RepeatLeave,
    /// Start all members with empty stores.
    StartOver,
    /// Start the server with the right cluster token.
    SetToken,
    /// Start the server without `--force-new-cluster`.
    StopForcing,
    /// Delete this file.
    Delete(PathBuf),
    /// Make this line the content of this file.
    WriteLine(PathBuf, String),
}

/// Whom a message addresses, and the store that its commands name.
#[derive(Clone, Copy, Debug)]
pub enum Reader<'a> {
    /// The operator of any program.
    Any(Option<&'a Path>),
    /// The operator of `lessor-server`.
    Server(&'a Path),
}

impl Diagnosis {
    /// Creates a diagnosis without advice.
    pub fn new(condition: impl Into<String>) -> Self {
        Self { condition: condition.into(), options: Vec::new() }
    }

    /// Adds advice that always applies.
    #[must_use]
    pub fn advise(self, advice: Advice) -> Self {
        self.advise_after("", advice)
    }

    /// Adds advice whose sentence starts with `lead`, such as "If it is lost,".
    #[must_use]
    pub fn advise_after(mut self, lead: &'static str, advice: Advice) -> Self {
        self.options.push((lead, advice));
        self
    }

    /// Adds the advice for a member whose store is beyond repair.
    #[must_use]
    pub fn advise_replacement(self) -> Self {
        self.advise(Advice::Replace).advise_after("If no member can be recovered,", Advice::Restore)
    }

    /// Names the file that the condition is about.
    #[must_use]
    pub fn in_file(self, file: &Path) -> Self {
        Self { condition: format!("{}: {}", file.display(), self.condition), ..self }
    }

    /// Returns what is wrong, without advice.
    #[must_use]
    pub fn condition(&self) -> &str {
        &self.condition
    }

    /// Returns the advice, in the order of the message.
    #[must_use]
    pub fn advice(&self) -> Vec<Advice> {
        self.options.iter().map(|(_, advice)| advice.clone()).collect()
    }

    /// Returns the message.
    #[must_use]
    pub fn render(&self, reader: Reader<'_>) -> String {
        let mut message = self.condition.clone();
        for (position, (lead, advice)) in self.options.iter().enumerate() {
            let separator = if position == 0 { "; " } else { ". " };
            let space = if lead.is_empty() { "" } else { " " };
            message.extend([separator, lead, space, &advice.render(reader)]);
        }
        message
    }
}

impl Advice {
    fn render(&self, reader: Reader<'_>) -> String {
        let store = reader.quoted_store();
        match self {
            Self::Restart => "restart this member".into(),
            Self::Reconfigure(how) => how.clone(),
            Self::Upgrade => "use a newer release".into(),
            Self::PutStoreBack => "put the store back".into(),
            Self::PutJournalBack => "put the right file there".into(),
            // With an empty store under its old ID, a member could vote twice in a term.
            Self::Replace => "keep this member's files, and once `lessor-raft status` shows a leader among the others, \
                replace it under a new member ID"
                .into(),
            Self::ReplaceEmpty => "replace the member once the others have a leader: remove it with `lessor-raft member \
                remove`, then start it empty, with all members in its list, and add it again"
                .into(),
            Self::Rejoin => "keep this member's files, and once `lessor-raft status` shows a leader there, add it with \
                an empty store"
                .into(),
            Self::Resume => reader.resume("", &store),
            Self::ResumeAfterRehearsal => reader.resume(" --after-rehearsal", &store),
            Self::ReadCopy => format!("copy its files, give the copy other addresses, and {}", reader.force("", "COPY")),
            Self::Restore => format!("move the files away and run `lessor-raft restore BACKUP {store}`"),
            Self::ForceNewest => format!(
                "choose the member at which `lessor-raft status --store` shows the highest term and index, {}, and \
                add the others with empty stores",
                reader.force("", "STORE")
            ),
            Self::ForceWithHost => "start a lessor-server alone with --force-new-cluster, on this directory or a copy, \
                and with --salvage if the journal is damaged. Any other program must call this operation with its host tables"
                .into(),
            Self::Salvage => reader.force(" --salvage", &store),
            Self::RepeatLeave => "repeat that operation".into(),
            Self::StartOver => "start over from empty data directories".into(),
            Self::SetToken => "pass the correct --initial-cluster-token".into(),
            Self::StopForcing => "remove the flag".into(),
            Self::Delete(file) => format!("delete {}", file.display()),
            Self::WriteLine(file, line) => format!("write the line `{line}` to {}", file.display()),
        }
    }
}

impl Reader<'_> {
    /// The store's path, so that a command can be pasted into a shell.
    fn quoted_store(self) -> String {
        let (Self::Any(Some(store)) | Self::Server(store)) = self else { return "STORE".into() };
        let path = std::path::absolute(store).unwrap_or_else(|_| store.to_owned());
        format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
    }

    fn resume(self, flags: &str, store: &str) -> String {
        let run = format!("run `lessor-raft resume{flags} {store}`");
        match self {
            Self::Server(_) => format!(
                "{run}. Set --initial-cluster-state existing for each member whose files you have moved, or they may \
                found a second cluster"
            ),
            Self::Any(_) => run,
        }
    }

    fn force(self, flags: &str, store: &str) -> String {
        let start = format!("start it alone with `--force-new-cluster{flags}`");
        match self {
            Self::Server(_) => start,
            Self::Any(_) => format!(
                "{start} if it is a lessor-server, or else after `lessor-raft leave{flags} {store}`"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_get_the_path() {
        let diagnosis = Diagnosis::new("no `a STORE`; none")
            .advise(Advice::Restart)
            .advise_after("Or", Advice::Resume);
        assert_eq!(
            diagnosis.render(Reader::Server(Path::new("/it's"))),
            "no `a STORE`; none; restart this member. Or run `lessor-raft resume '/it'\\''s'`. Set \
             --initial-cluster-state existing for each member whose files you have moved, or they may found a second cluster"
        );
    }
}
