//! Images made up here, imported and pulled for real. Needs root: layers have owners, devices and marks that
//! only root may set. Pulls go to Debian's docker-registry on loopback.

mod access;
mod import;
mod interruptions;
mod limits;
mod login;
mod mock_registry;
mod overlay;
mod parallel;
mod platforms;
mod pull;
mod push;
mod registry;
mod support;
mod tokens;
mod unpack;
mod user;
