//! The `timeout` query parameter.

use super::*;

#[tokio::test]
async fn timeout_must_be_a_duration_except_on_long_running_requests() {
    let api = Harness::start().await;
    for path in [CONFIG_MAPS, "/version", "/apis"] {
        for (timeout, code) in
            [("soon", 400), ("5", 400), ("1d", 400), ("1m30s", 200), ("0", 200), ("-1s", 200), ("", 200)]
        {
            assert_eq!(api.get(&format!("{path}?timeout={timeout}")).await.code, code, "{path} {timeout}");
        }
    }
    let error = api.post(&format!("{CONFIG_MAPS}?timeout=soon"), &config_map("a")).await.expect_error(400);
    assert_eq!(error, "invalid timeout specified in the request URL - time: invalid duration \"soon\"");
    assert_eq!(
        api.raw("GET", &format!("{CONFIG_MAPS}?watch=true&timeout=soon"), &[], "").await.status(),
        200
    );
}

#[tokio::test]
async fn timeout_cancels_a_write_that_waits_for_a_webhook() {
    let api = Harness::start().await;
    let unresponsive = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = json!({"url": format!("https://{}/", unresponsive.local_addr().unwrap())});
    api.post(VALIDATING, &configuration("silent", &client, &["configmaps"], &json!({}))).await.expect(201);
    let error = api.post(&format!("{CONFIG_MAPS}?timeout=20ms"), &config_map("a")).await.expect(504);
    assert_eq!(error["reason"], "Timeout");
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect(404);
}
