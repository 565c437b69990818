//! Writes OpenMetrics text for values that are read at scrape time.
//!
//! `prometheus-client` would hash and format a container's labels again for each series.

use std::fmt::Write as _;

/// Formats labels as they appear between the braces.
pub(super) fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect::<Vec<_>>().join(",")
}

/// Appends a metric with its samples, each with the result of [`labels`]. It is a counter if its name ends in `_total`,
/// otherwise a gauge.
pub(super) fn write_family(
    text: &mut String,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (impl AsRef<str>, f64)>,
) {
    let (family, kind) = name.strip_suffix("_total").map_or((name, "gauge"), |family| (family, "counter"));
    // Writing to a string does not fail.
    let _ = writeln!(text, "# HELP {family} {help}.\n# TYPE {family} {kind}");
    for (labels, value) in samples {
        let _ = match labels.as_ref() {
            "" => writeln!(text, "{name} {value}"),
            labels => writeln!(text, "{name}{{{labels}}} {value}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_cannot_add_labels_or_samples() {
        let mut text = String::new();
        write_family(&mut text, "a_total", "Help", [(labels(&[("b", "\\\"} 1\nc"), ("d", "")]), 2.0)]);
        let expected = ["# HELP a Help.", "# TYPE a counter", r#"a_total{b="\\\"} 1\nc",d=""} 2"#];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}
