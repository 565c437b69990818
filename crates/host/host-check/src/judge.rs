//! Evaluates the facts. This module and its children do no I/O.

mod disk;
mod ipv6;
mod isolation;
mod kernel;
mod networking;

use cluster::clock::Skew;

use plan_core::open_ports::BYPASSES_INPUT_RULES;
use runtime::trial;

use crate::facts::{Api, Facts, Observed, Role};
use crate::report::{Finding, Report, Status};

pub(crate) fn judge(facts: &Facts) -> Report {
    let mut checks = settings(facts);
    if facts.has_node {
        checks.extend(kernel::judge(&facts.kernel));
        checks.push(sandbox(&facts.sandbox));
    }
    for (dir, disk) in &facts.disks {
        checks.extend(disk::judge(facts, dir, disk.as_ref()));
        checks.extend(disk.as_ref().and_then(|disk| disk::change_tracking(facts, dir, disk)));
    }
    checks.extend(networking::judge(facts));
    if facts.has_node {
        checks.extend(facts.api.iter().flatten().flat_map(open_ports));
    }
    checks.extend(ipv6::judge(&facts.ipv6));
    checks.push(clock(&facts.is_clock_synchronised, facts.api.iter().flatten().find_map(|api| api.skew)));
    if facts.has_node {
        checks.extend(isolation::judge(facts));
    }
    checks.extend(facts.api.as_ref().map(api));
    Report { data_dir: facts.data_dir.display().to_string(), role: facts.role, checks }
}

fn open_ports(api: &Api) -> impl Iterator<Item = Finding> {
    api.open_services.iter().map(|(service, ports)| {
        let message = format!("{service} is open on {}, and {BYPASSES_INPUT_RULES}", ports.join(", "));
        let fix = "to restrict it, use loadBalancerSourceRanges, `stead new --expose-to`, or a forward rule for the \
                   Service's targetPort, as in `ufw route deny to any port TARGET_PORT`";
        Status::Info.of("firewall", message).fix(fix)
    })
}

/// Returns the problems of a check, or else one finding with the message `ok`.
fn or_ok(
    problems: impl IntoIterator<Item = Finding>,
    name: &'static str,
    ok: impl Into<String>,
) -> Vec<Finding> {
    let problems = Vec::from_iter(problems);
    if problems.is_empty() { vec![Status::Ok.of(name, ok)] } else { problems }
}

fn settings(facts: &Facts) -> Vec<Finding> {
    let role = match facts.role {
        Role::Single => "a single server",
        Role::Server => "one of several servers",
        Role::Worker => "a worker",
    };
    let state = facts.pid.map_or("not running".to_owned(), |pid| format!("running (process {pid})"));
    match &facts.start_errors {
        Ok(errors) => or_ok(
            errors.iter().map(|error| Status::Failed.of("settings", error)),
            "settings",
            format!("valid for {role}; stead is {state}"),
        ),
        Err(reason) => vec![Status::Skipped.of("settings", reason)],
    }
}

fn sandbox(trial: &Observed<Option<trial::Failure>>) -> Finding {
    match trial {
        Ok(None) => Status::Ok.of("sandbox", "the namespaces and mounts of a pod can be created"),
        Ok(Some(failure)) => {
            Status::Failed.of("sandbox", format!("no pod can start: {}", failure.error)).fix(failure.fix())
        }
        Err(reason) => Status::Skipped.of("sandbox", reason),
    }
}

fn clock(is_synchronised: &Observed<bool>, skew: Option<Skew>) -> Finding {
    match (skew, is_synchronised) {
        (Some(skew), _) => Status::Warning
            .of("clock", format!("the clock is {skew} the server's"))
            .fix("enable NTP on both: timedatectl set-ntp true"),
        (None, Ok(true)) => Status::Ok.of("clock", "synchronised"),
        (None, Ok(false)) => Status::Warning
            .of("clock", "not synchronised; certificates and schedules depend on the time")
            .fix("timedatectl set-ntp true"),
        (None, Err(reason)) => Status::Skipped.of("clock", reason),
    }
}

fn api(api: &Observed<Api>) -> Finding {
    match api {
        Ok(Api { url, error: None, .. }) => Status::Ok.of("api", format!("{url} responds")),
        Ok(Api { url, error: Some(error), .. }) => {
            Status::Warning.of("api", format!("{url} responds with an error: {error}"))
        }
        Err(error) => Status::Warning
            .of("api", format!("no server responds: {error}"))
            .fix("run `stead check` on the servers, and read their logs"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_reported_even_if_the_clock_is_synchronised() {
        assert_eq!(clock(&Ok(true), None).status, Status::Ok);
        assert_eq!(clock(&Ok(false), None).status, Status::Warning);
        let skew = Skew::from_date(jiff::Timestamp::UNIX_EPOCH, "Thu, 01 Jan 1970 00:10:00 GMT");
        assert_eq!(clock(&Ok(true), skew).message, "the clock is 10m behind the server's");
    }
}
