//! The fault `lose-majority`, for the templates' reports on writes.

use nix::sys::signal::Signal;

use super::cluster::Cluster;
use super::entry::Case;
use super::inject::signal;

/// Keeps all members but `survivor` down until `stead why` reports the outage. They return empty if the report
/// promises that this ends it.
pub(super) fn lose(cluster: &Cluster<'_>, case: &Case, survivor: &str) {
    let stead = &cluster.stead;
    let state = case.reports.as_deref().expect("lose-majority needs `reports`");
    let others =
        Vec::from_iter(cluster.members.iter().map(String::as_str).filter(|other| *other != survivor));
    stead.run("cordon -l kubernetes.io/hostname");
    for uid in Vec::from_iter(others.iter().map(|other| cluster.uid(other))) {
        assert!(signal(&uid, None, Signal::SIGSTOP), "a member was not running");
    }
    stead.run(&format!("delete pod {} --grace-period=1", others.join(" ")));
    let explanation = cluster.eventually(|| {
        let text = stead.run(&format!("why sts/{}", cluster.entry.set));
        let is_reported =
            text.contains("accepts no writes") && text.contains(&format!("{survivor} reports {state}"));
        if is_reported { Ok(text) } else { Err(text) }
    });
    println!("{explanation}");
    if state == "MembersMissing" {
        for other in others {
            stead.run(&format!("delete pvc data-{other}"));
        }
    }
    stead.run("uncordon -l kubernetes.io/hostname");
}
