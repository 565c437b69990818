//! Tests of the service account tokens of pods.

use apimachinery::inject::Clock;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::files::read_until;
use crate::fixture::TestNode;

#[test]
#[ignore = "needs root"]
fn token_file_is_refreshed_before_expiry() {
    // The API server's clock is behind by almost the token's lifetime, so a new token is soon due for refresh.
    let clock_skew = SignedDuration::from_secs(3605);
    let fixture = TestNode::start_with(Clock::new(move || Timestamp::now() - clock_skew));
    let uid = fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    let path = fixture.token(&uid);
    let first = read_until(&path, |_| true);
    assert_eq!(first.split('.').count(), 3, "a token: {first}");
    assert_eq!(read_until(&path, |token| token != first).split('.').count(), 3);
    assert_eq!(fixture.containers(&uid), ["main.0"], "no restart is needed");
}
