//! The fuzzer's steps, and their words in a report.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Append,
    /// A batch with a vote, voters or other metadata, and perhaps entries.
    Change,
    Compact,
    InstallSnapshot,
    /// The lease store applies entries, without an fsync.
    Apply,
    /// An optional checkpoint, perhaps on a full disk.
    Idle,
    LoseJournal,
    Bar,
    Stop,
    Crash,
    /// The power fails within the next step.
    FailPower,
    /// One file fails during a save, and the process outlives that.
    FailDisk,
    Start,
    DamageJournal,
    Leave,
    Salvage,
    Restore,
    Resume,
    CompactFile,
}

impl Step {
    pub(super) fn words(self) -> &'static str {
        match self {
            Self::Append | Self::Change => "the member saves a batch",
            Self::Compact => "the member compacts its log",
            Self::InstallSnapshot => "the member installs a snapshot",
            Self::Apply => "the lease store applies entries",
            Self::Idle => "the member saves an optional checkpoint",
            Self::LoseJournal => "the journal is lost, and the member saves a batch",
            Self::Bar => "the member bars its store, and stops",
            Self::Stop => "the member stops",
            Self::Crash => "the member crashes",
            Self::FailPower => "the power will fail",
            Self::FailDisk => "the member saves a batch on a failing disk",
            Self::Start => "the member starts",
            Self::DamageJournal => "the journal is damaged",
            Self::Leave => "the store leaves its group",
            Self::Salvage => "the operator salvages the store",
            Self::Restore => "the operator restores a copy of the store",
            Self::Resume => "the operator resumes the store",
            Self::CompactFile => "the operator compacts the store's file",
        }
    }
}
