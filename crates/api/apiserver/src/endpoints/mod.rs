//! The HTTP layer: parses paths, queries and bodies, and negotiates and encodes responses.

pub(crate) mod body;
pub(crate) mod conditional;
pub(crate) mod content;
pub(crate) mod continue_token;
pub(crate) mod deletion_wait;
pub(crate) mod fairness;
pub(crate) mod legacy_watch;
pub(crate) mod list_options;
pub(crate) mod negotiate;
pub(crate) mod options;
pub(crate) mod origin;
pub(crate) mod patching;
pub(crate) mod query;
pub(crate) mod request;
pub(crate) mod request_body;
pub(crate) mod request_info;
pub(crate) mod respond;
pub(crate) mod response_encoding;
pub(crate) mod revocation;
pub(crate) mod route;
pub(crate) mod table;
pub(crate) mod timeout;
pub(crate) mod warnings;
