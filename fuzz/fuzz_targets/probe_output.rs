//! The report on writes in the output of a readiness probe.

#![cfg_attr(fuzzing, no_main)]

use node_plan::write_report::WriteReport;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut output = String::from_utf8_lossy(input).into_owned();
    let report = WriteReport::take_from(&mut output)?;
    assert!(report.message.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' '));
    assert_eq!(WriteReport::take_from(&mut output), None);
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec!["stead.dev/writes: Accepted\n", "not ready\nstead.dev/writes: NoQuorum 1 of 3 members\n"]
}
