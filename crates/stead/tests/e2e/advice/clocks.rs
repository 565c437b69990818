//! The alert about the clock of a single machine.

use explain::Remedy;

use super::case::{Case, CaseSpec, run};
use crate::alerts::{FAST, Receiver};
use crate::harness::{Stead, WallClock, until};

pub(super) fn with_wrong_clock(cases: &[CaseSpec<'_>]) {
    let clock = WallClock::new();
    let mut stead = Stead::start_with("advice-clock", &[], FAST);
    clock.attach(&mut stead);
    let receiver = Receiver::start().add_to(&stead);
    until("the node is measured", || {
        stead.run("get --raw /apis/stead.dev/v1/usagehistories?limit=0").contains("current")
    });
    clock.step(-180);
    let description = receiver.expect("firing ClockWrong advice-clock");
    assert!(description.contains("jumped back by 3m"), "{description}");
    receiver.wait_until_recorded(&stead);
    cases.iter().for_each(|case| run(&stead, case));
    clock.step(180);
    receiver.expect("resolved ClockWrong advice-clock");
    assert_eq!(receiver.log().iter().filter(|line| line.contains("ClockWrong")).count(), 2);
}

pub(super) fn stepped_back(case: &Case<'_>) {
    let path = r#".items[?(@.spec.alertName=="ClockWrong")].spec.description"#;
    let mut advice = case.alert_advice(&case.stead.field("alerts -A", path), Remedy::EnableNtp);
    // A function replaces the program, because a test must not change the machine's clock.
    advice.command.insert_str(0, "PATH=/nonexistent; timedatectl() { echo \"$@\"; }\n");
    assert_eq!(advice.paste(), "set-ntp true\n");
}
