//! Images made up here, imported and pulled for real. Needs root: layers have owners, devices and marks that
//! only root may set. Pulls go to Debian's docker-registry on loopback.

mod access;
mod cut;
mod import;
mod limits;
mod login;
mod overlay;
mod parallel;
mod platforms;
mod pull;
mod push;
mod registry;
mod small;
mod support;
mod tokens;
mod unpack;
mod user;
