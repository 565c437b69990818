//! DNS metrics: queries by source of the answer, and responses by code.

use hickory_proto::op::ResponseCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SourceLabel {
    /// `zone` for cluster names, `forward` for the host's resolvers, `none` for invalid packets.
    by: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Code {
    rcode: String,
}

/// The counters of one DNS server. Cardinality is bounded by the number of response codes.
pub struct Metrics {
    registry: Registry,
    queries: Family<SourceLabel, Counter>,
    answers: Family<Code, Counter>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let (queries, answers) =
            (Family::<SourceLabel, Counter>::default(), Family::<Code, Counter>::default());
        registry.register("dns_requests", "Queries, by source of the answer", queries.clone());
        registry.register("dns_responses", "Answers, by their code", answers.clone());
        Self { registry, queries, answers }
    }
}

impl Metrics {
    pub(crate) fn record_query(&self, by: &'static str) {
        self.queries.get_or_create(&SourceLabel { by }).inc();
    }

    /// The code is in the lower half of a message's fourth byte (RFC 1035, section 4.1.1).
    pub(crate) fn record_response(&self, message: &[u8]) {
        let low = message.get(3).map_or(0, |flags| flags & 0x0f);
        let rcode = format!("{:?}", ResponseCode::from(0, low)).to_uppercase();
        self.answers.get_or_create(&Code { rcode }).inc();
    }

    /// Encodes all metrics as OpenMetrics text, without the `# EOF` marker.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode_registry(&mut text, &self.registry);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_and_answers_are_counted_apart() {
        let metrics = Metrics::default();
        metrics.record_query("zone");
        metrics.record_response(&[0, 0, 0x81, 0x83]);
        metrics.record_response(&[0, 0, 0x81, 0x80]);
        let text = metrics.encode();
        for line in [
            "dns_requests_total{by=\"zone\"} 1",
            "dns_responses_total{rcode=\"NXDOMAIN\"} 1",
            "dns_responses_total{rcode=\"NOERROR\"} 1",
        ] {
            assert!(text.lines().any(|l| l == line), "{text}");
        }
    }
}
