//! Imports and pulls generated images. Needs root to set the layers' owners, devices and extended attributes. Pulls use
//! Debian's docker-registry on loopback.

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
mod redirects;
mod registry;
mod support;
mod tokens;
mod transfer;
mod unpack;
mod upload;
mod user;
