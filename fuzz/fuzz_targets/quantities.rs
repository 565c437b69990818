//! Quantities and the other scalar formats: times, durations, ranges of ordinals, disk paths and host names.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::ordinals::ReservedOrdinals;
use apimachinery::quantity::Quantity;
use apimachinery::{duration, time};
use plan_core::storage::parameters::normalize_path;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    let quantity = Quantity::parse(text).ok().map(|quantity| {
        assert_eq!(Quantity::parse(&quantity.to_string()).ok(), Some(quantity));
        _ = (
            quantity.value(),
            quantity.milli_value(),
            quantity.plus(quantity).round_up_to_units().to_string(),
        );
    });
    let time = time::parse(text).map(|time| {
        time::parse(&time::format_seconds(time)).expect("a printed time is valid");
        time::parse(&time::format_micros(time)).expect("a printed time is valid");
    });
    let ordinals = ReservedOrdinals::parse(text).ok().map(|reserved| {
        assert!(reserved.nth_free(0, 3).is_none_or(|ordinal| !reserved.contains(ordinal)));
    });
    let path = normalize_path(text).ok().map(|path| assert_eq!(normalize_path(&path), Ok(path)));
    for service in plan_core::related::hosts::service_names(text, "shop") {
        assert!(text.contains(service) && !service.contains('.'));
    }
    let now = time::parse("2026-01-02T03:04:05Z")?;
    let bound = time::TimeParser::utc(now).bound(text).ok().map(|bound| {
        time::parse(&time::format_micros(bound)).expect("a printed time is valid");
        assert!(time::TimeParser::utc(now).moment(text).ok().is_none_or(|end| end >= bound));
    });
    quantity.or(bound).or(path).or(time).or(ordinals).or(duration::parse(text).map(drop))
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        "1.5Gi",
        "-100m",
        "9e18",
        "7Ei",
        "+.1E-9",
        "2026-01-02T03:04:05.678+01:00",
        "0001-01-01T00:00:00Z",
        "yesterday 18:00+01:00",
        "1h2.5µs",
        "1d12h",
        "9:30",
        "1,3-5",
        "/mnt//./ssd/",
    ]
}
