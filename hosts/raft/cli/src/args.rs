//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

/// Administers a group of lease engines.
#[derive(Parser)]
#[command(name = "lessor-raft", version, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 done · 1 the group refused, or did not respond in time · 2 bad input or an unusable file";

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Shows the leader and each member's progress; exits with 1 if there is no leader or a member does not respond
    #[command(
        after_help = "Example:\n  lessor-raft status 1=10.0.0.1:7400 2=10.0.0.2:7400 3=10.0.0.3:7400\n  lessor-raft status --store leases.redb",
        mut_arg("members", |members| members.required(false).required_unless_present("store"))
    )]
    Status {
        #[command(flatten)]
        group: GroupArgs,
        /// Reads the store of a stopped member instead
        #[arg(long, value_name = "STORE", conflicts_with = "members")]
        store: Option<PathBuf>,
        /// Writes JSON instead of a table; a number beyond 2^53, such as a replacement's ID, is a string
        #[arg(long)]
        json: bool,
    },
    /// Adds or removes a member
    #[command(subcommand)]
    Member(MemberCommand),
    /// Moves the leadership, and waits until the successor leads
    Transfer {
        /// The successor [default: the voter with the longest log]
        #[arg(long, value_name = "MEMBER")]
        to: Option<String>,
        #[command(flatten)]
        leader: LeaderArgs,
    },
    /// Writes a consistent, verified copy of a running group to a new file
    Backup {
        /// The file to create
        file: PathBuf,
        /// The member to copy; a follower may lag [default: the leader]
        #[arg(long, value_name = "MEMBER")]
        from: Option<String>,
        #[command(flatten)]
        leader: LeaderArgs,
    },
    /// Creates the store for a founder of a new group, with fencing tokens above those of the old one
    Restore {
        /// A backup, or the store of a stopped member; it is not changed
        backup: PathBuf,
        /// The store to create
        store: PathBuf,
        /// A log index that the old group never reached [default: microseconds since 1970]
        #[arg(long, value_name = "INDEX")]
        min_index: Option<u64>,
    },
    /// Lets a member start again that has stopped because of a copy or another group; first stop those, and move
    /// their files away
    Resume {
        /// The member's newest store, never an older copy; no process may have it open
        store: PathBuf,
        /// Also resumes a member that a recovered group has superseded; only if no client has used that group
        #[arg(long)]
        after_rehearsal: bool,
    },
    /// Returns the free space in the store of a stopped member to the file system
    Compact {
        /// The store; no process may have it open
        store: PathBuf,
    },
    /// Takes a store out of its group in place, with fencing tokens above those of that group
    Leave {
        /// The store; no process may have it open
        store: PathBuf,
        /// A log index that the old group never reached; 0 keeps the store's [default: microseconds since 1970]
        #[arg(long, value_name = "INDEX")]
        min_index: Option<u64>,
        /// Accepts a missing or damaged journal, and loses the writes from the damage on
        #[arg(long)]
        salvage: bool,
    },
}

#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// Adds a member that was started with `joins`, and waits until it has caught up and votes
    #[command(
        after_help = "Example:\n  lessor-raft member add 4 1=10.0.0.1:7400 2=10.0.0.2:7400 3=10.0.0.3:7400"
    )]
    Add {
        /// Its name or ID; a removed ID cannot return
        member: String,
        #[command(flatten)]
        leader: LeaderArgs,
    },
    /// Removes a member for good; if it leads, it hands over first
    Remove {
        /// Its name or ID; one that the group never had is an error
        member: String,
        #[command(flatten)]
        leader: LeaderArgs,
    },
}

#[derive(Args)]
pub(crate) struct LeaderArgs {
    #[command(flatten)]
    pub(crate) group: GroupArgs,
    /// How long to wait for a leader, and for a change to complete
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub(crate) timeout: u32,
}

#[derive(Args)]
pub(crate) struct GroupArgs {
    /// The members of the group, by name or ID, with their peer addresses; `--initial-cluster` of lessor-server fits
    #[arg(required = true, value_name = "MEMBER=ADDRESS", value_delimiter = ',', value_parser = member)]
    pub(crate) members: Vec<(String, String)>,
    /// The name of the group
    #[arg(long, default_value = "leases")]
    pub(crate) group: String,
    /// The certificates of the group's authorities, if members use TLS
    #[arg(long, value_name = "FILE", requires_all = ["certificate", "key"])]
    pub(crate) authorities: Option<PathBuf>,
    /// A certificate that an authority of the group has signed
    #[arg(long, value_name = "FILE", requires = "authorities")]
    pub(crate) certificate: Option<PathBuf>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "authorities")]
    pub(crate) key: Option<PathBuf>,
}

fn member(text: &str) -> Result<(String, String), &'static str> {
    let named = text.split_once('=').filter(|(member, _)| !member.is_empty());
    let (member, address) = named.ok_or("write the member's name or ID, `=` and its address")?;
    let address = address.split_once("://").map_or(address, |(_, rest)| rest.trim_end_matches('/'));
    Ok((member.to_owned(), address.to_owned()))
}
