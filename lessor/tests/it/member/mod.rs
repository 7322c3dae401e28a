//! The sans-IO member, alone and in a group.

mod bugs;
mod chunking;
mod contract;
mod fuzzer;
mod recording;
mod replica;
mod requests;
mod scripted;
mod snapshots;
