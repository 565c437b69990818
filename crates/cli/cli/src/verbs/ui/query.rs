//! Reads the parameters of a request.

use http::Request;
use percent_encoding::percent_decode_str;

/// Returns the decoded values of a parameter, in order.
pub(super) fn values<B>(request: &Request<B>, key: &str) -> Vec<String> {
    let pairs = request.uri().query().unwrap_or_default().split('&');
    let encoded = pairs.filter_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
    encoded
        .map(|value| percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
        .collect()
}
