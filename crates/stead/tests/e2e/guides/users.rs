//! `docs/security/users.md`.

use super::Guide;
use crate::harness::Stead;

#[test]
#[ignore = "needs root"]
fn colleague_has_access_until_removed() {
    let stead = Stead::start("guide-users", &[]);
    stead.run("create namespace shop");
    let guide = Guide::open("security/users.md");
    let output = guide.run_all(&stead);
    assert!(output.contains("No resources found in shop"), "{output}");
    let output = guide.shell(&stead, "! stead --kubeconfig ann.kubeconfig get pods");
    assert!(output.contains("Unauthorized"), "{output}");
    check_time_zones(&guide, &stead);
}

/// Tokyo is nine hours ahead of UTC all year.
fn check_time_zones(guide: &Guide, stead: &Stead) {
    let typed =
        |line: &str| guide.shell(stead, &format!("TZ=Asia/Tokyo script -qec \"stead {line}\" /dev/null"));
    let scripted = |line: &str| guide.shell(stead, &format!("TZ=Asia/Tokyo stead {line} || echo refused"));
    let assert_has = |output: String, expected: &str| assert!(output.contains(expected), "{output}");
    assert_has(typed("timeline --since '2020-01-02 13:00'"), "--since is 2020-01-02 13:00:00 JST");
    assert_has(typed("timeline --since 2020-01-02T04:00Z"), "--since is 2020-01-02 13:00:00 JST");
    assert_has(typed("timeline --since '2020-01-02 13:00' -o json"), "--since is 2020-01-02 04:00:00 UTC");
    assert_has(scripted("timeline --since '2020-01-02 13:00+09:00'"), "--since is 2020-01-02 04:00:00 UTC");
    assert_has(scripted("restore db --at '2020-01-02 13:00' --yes"), "write 2020-01-02T13:00:00+09:00 or");
    assert_has(scripted("restore db --at 2999-01-02T13:00Z --yes"), "in the future");
}
