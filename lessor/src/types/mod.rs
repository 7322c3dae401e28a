//! The values that all layers exchange.

pub(crate) mod command;
pub(crate) mod digest;
pub(crate) mod display;
pub(crate) mod effect;
pub(crate) mod first_index;
pub(crate) mod lease;
pub(crate) mod listing;
pub(crate) mod log;
pub(crate) mod parse_error;
pub(crate) mod request;
pub(crate) mod request_id;
pub(crate) mod retirement;
pub(crate) mod ticket;
pub(crate) mod time;
pub(crate) mod transaction;
