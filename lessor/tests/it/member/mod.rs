//! The sans-IO member, alone and in a group.

mod bugs;
mod chunking;
mod group;
mod machine;
mod scripted;
