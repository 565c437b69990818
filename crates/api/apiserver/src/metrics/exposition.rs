//! Negotiates the format of metrics. Components produce OpenMetrics, which is converted on request.

use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};

use crate::endpoints::respond::{self, ApiResponse};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns whether a `Content-Type` is that of a [`Format`].
pub(crate) fn is_metrics(content_type: &[u8]) -> bool {
    [OPEN_METRICS, TEXT].map(str::as_bytes).contains(&content_type)
}

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    OpenMetrics,
    /// Prometheus' text format 0.0.4.
    Text,
}

impl Format {
    /// Returns the format with the highest weight in `Accept`, or `default` if the header names neither.
    pub(crate) fn negotiate(headers: &HeaderMap, default: Self) -> Self {
        let values = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
        let mut best = (default, 0.0_f32);
        for range in values.flat_map(|value| value.split(',')) {
            let mut parts = range.split(';').map(str::trim);
            let format = match parts.next().unwrap_or_default().to_ascii_lowercase().as_str() {
                "application/openmetrics-text" => Self::OpenMetrics,
                "text/plain" | "text/*" => Self::Text,
                _ => continue,
            };
            let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0_f32);
            if weight > best.1 {
                best = (format, weight);
            }
        }
        best.0
    }

    /// Builds a response from OpenMetrics text without the EOF marker.
    pub(crate) fn respond(self, metrics: String) -> ApiResponse {
        match self {
            Self::OpenMetrics => respond::typed(StatusCode::OK, OPEN_METRICS, metrics + "# EOF\n"),
            Self::Text => respond::typed(StatusCode::OK, TEXT, to_text(&metrics)),
        }
    }
}

/// Samples are the same in both formats. The text format has no units, and describes a counter by its full name.
fn to_text(metrics: &str) -> String {
    let (mut text, mut help) = (String::with_capacity(metrics.len()), "");
    for line in metrics.split_inclusive('\n') {
        let comment = |keyword: &str| line.strip_prefix(keyword)?.trim_end().split_once(' ');
        if !line.starts_with('#') {
            text += line;
        } else if let Some((_, description)) = comment("# HELP ") {
            help = description;
        } else if let Some((name, kind)) = comment("# TYPE ") {
            let (suffix, help) = (if kind == "counter" { "_total" } else { "" }, std::mem::take(&mut help));
            text.extend(["# HELP ", name, suffix, " ", help, "\n# TYPE ", name, suffix, " ", kind, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_with_highest_weight_is_selected() {
        for (accept, expected) in [
            ("application/openmetrics-text;version=1.0.0,text/plain;q=0.5", Some(Format::OpenMetrics)),
            ("application/openmetrics-text; q=0.2, Text/Plain; version=0.0.4; q=0.3", Some(Format::Text)),
            ("application/vnd.google.protobuf;q=0.7,text/plain;q=0.3", Some(Format::Text)),
            ("text/plain;q=0, */*", None),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, http::HeaderValue::from_static(accept))]);
            for default in [Format::OpenMetrics, Format::Text] {
                assert_eq!(Format::negotiate(&headers, default), expected.unwrap_or(default), "{accept}");
            }
        }
    }

    #[test]
    fn text_format_has_full_counter_names_and_no_units() {
        let metrics = "# HELP a Some help.\n# TYPE a counter\n# UNIT a bytes\na_total 1\n";
        assert_eq!(to_text(metrics), "# HELP a_total Some help.\n# TYPE a_total counter\na_total 1\n");
    }
}
