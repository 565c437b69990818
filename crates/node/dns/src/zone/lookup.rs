//! Resolves queries against the zone.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use super::{Endpoint, Entry, Port, Service, Slice, Target, Zone};

/// The TTL in seconds: `CoreDNS`'s default, which caching clients expect. C libraries do not cache.
const TTL: u32 = 5;

/// The TTL of negative answers (RFC 2308). It is zero because a missing peer may appear at any moment.
const NEGATIVE_TTL: u32 = 0;

/// The version of the schema that is served.
const SCHEMA_VERSION: &str = "1.1.0";

/// The maximum length of a CNAME chain.
const MAX_ALIASES: usize = 8;

/// The answer for a cluster name.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// NXDOMAIN when there is no such name; no error and no records when it has none of the type.
    pub code: ResponseCode,
    /// The answer records, with CNAMEs before their targets.
    pub answers: Vec<Record>,
    /// The start of authority, in answers without records.
    pub authorities: Vec<Record>,
    /// Addresses of the names in `answers`.
    pub additionals: Vec<Record>,
    /// A CNAME target outside the cluster, whose records must be appended to `answers`.
    pub external_alias: Option<Name>,
}

/// The result of looking up a name.
enum Lookup {
    /// There is no such name, and none below it.
    NoSuchName,
    /// The name exists, and has these records of the requested type.
    Records(Vec<RData>),
    Alias(Name),
}

const NO_RECORDS: Lookup = Lookup::Records(Vec::new());

impl Zone {
    /// Answers a query, or returns `None` for a name outside the cluster. `rotation` rotates the addresses, for
    /// round-robin load balancing.
    pub fn answer(&self, query: &Query, rotation: usize) -> Option<Answer> {
        let labels = self.labels_below(query.name());
        if labels.is_none() && query.query_type() != RecordType::PTR {
            return self.is_unqualified(query.name()).then(|| Answer::with_code(ResponseCode::NXDomain));
        }
        if query.query_class() != DNSClass::IN {
            return labels.map(|_| Answer::with_code(ResponseCode::Refused));
        }
        let Some(labels) = labels else {
            let names = self.reverse_names(address_of(query.name())?);
            return (!names.is_empty()).then(|| Answer::with(query.name(), names));
        };
        if !self.complete {
            return Some(Answer::with_code(ResponseCode::ServFail));
        }
        let mut answer = Answer::with_code(ResponseCode::NoError);
        self.resolve(query.name(), labels, query.query_type(), rotation, &mut answer);
        Some(answer)
    }

    /// Returns whether `name` ends with a Service's `NAME.NAMESPACE.svc`. Resolvers try that form last for a missing
    /// pod. Forwarding it to an unreachable resolver would block Redis Sentinel, which then starts no failover.
    fn is_unqualified(&self, name: &Name) -> bool {
        let mut labels = name.iter().rev().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase());
        if !self.complete || labels.next().as_deref() != Some("svc") {
            return false;
        }
        let services = labels.next().and_then(|namespace| self.namespaces.get(&namespace));
        services.zip(labels.next()).is_some_and(|(services, service)| services.contains_key(&service))
    }

    fn resolve(
        &self,
        name: &Name,
        labels: Vec<String>,
        kind: RecordType,
        rotation: usize,
        answer: &mut Answer,
    ) {
        let (mut name, mut labels) = (name.clone(), labels);
        for _ in 0..MAX_ALIASES {
            let below: Vec<&str> = labels.iter().map(String::as_str).collect();
            match self.find(&below, kind) {
                Lookup::NoSuchName => {
                    answer.code = ResponseCode::NXDomain;
                    answer.authorities = vec![self.authority()];
                    return;
                }
                Lookup::Records(mut records) if !records.is_empty() => {
                    let rotation = rotation % records.len();
                    records.rotate_left(rotation);
                    answer.additionals = self.targets(&records);
                    answer.answers.extend(records.into_iter().map(|data| record(&name, data)));
                    return;
                }
                Lookup::Records(_) => {
                    answer.authorities = vec![self.authority()];
                    return;
                }
                Lookup::Alias(target) => {
                    answer.answers.push(record(&name, RData::CNAME(CNAME(target.clone()))));
                    if kind == RecordType::CNAME {
                        return;
                    }
                    let Some(below) = self.labels_below(&target) else {
                        answer.external_alias = Some(target);
                        return;
                    };
                    (name, labels) = (target, below);
                }
            }
        }
        // The CNAME chain is a loop.
        *answer = Answer::with_code(ResponseCode::ServFail);
    }

    /// The labels of `name` below the cluster's domain, topmost first, in lower case; `None` when it is not
    /// below.
    fn labels_below(&self, name: &Name) -> Option<Vec<String>> {
        if !self.domain.zone_of(name) {
            return None;
        }
        let below = name.iter().len().checked_sub(self.domain.iter().len())?;
        let mut labels: Vec<_> = name
            .iter()
            .take(below)
            .map(|label| String::from_utf8_lossy(label).to_ascii_lowercase())
            .collect();
        labels.reverse();
        Some(labels)
    }

    fn find(&self, labels: &[&str], kind: RecordType) -> Lookup {
        match labels {
            [] if matches_type(kind, RecordType::SOA) => Lookup::Records(vec![self.authority().data]),
            [] | ["svc" | "pod"] => NO_RECORDS,
            ["dns-version"] if matches_type(kind, RecordType::TXT) => {
                let version = TXT::try_new([SCHEMA_VERSION.as_bytes()].into_iter());
                Lookup::Records(vec![RData::TXT(version.expect("the version is short"))])
            }
            ["dns-version"] => NO_RECORDS,
            ["pod", _] => NO_RECORDS,
            ["pod", _, dashed] => pod_address(dashed, kind),
            ["svc", namespace] if self.namespaces.contains_key(*namespace) => NO_RECORDS,
            ["svc", namespace, name, rest @ ..] => self.find_service(namespace, name, rest, kind),
            _ => Lookup::NoSuchName,
        }
    }

    fn find_service(&self, namespace: &str, name: &str, rest: &[&str], kind: RecordType) -> Lookup {
        let entry = self.namespaces.get(namespace).and_then(|services| services.get(name));
        let Some((entry, service)) = entry.and_then(|entry| Some((entry, entry.service.as_ref()?))) else {
            return Lookup::NoSuchName;
        };
        let service_records = ServiceRecords { zone: self, namespace, name, entry, service };
        match (rest, &service.target) {
            ([], Target::External(target)) => match Name::from_ascii(target) {
                Ok(mut target) if target.num_labels() > 0 => {
                    target.set_fqdn(true);
                    Lookup::Alias(target)
                }
                _ => NO_RECORDS,
            },
            (_, Target::External(_)) => Lookup::NoSuchName,
            ([], _) => service_records.service(kind),
            ([protocol, port @ ..], _) if protocol.starts_with('_') => {
                service_records.port(protocol, port, kind)
            }
            ([hostname], _) => service_records.endpoint(hostname, kind),
            _ => Lookup::NoSuchName,
        }
    }

    /// Returns the PTR records of an address: the Service's name for a cluster IP, otherwise those of endpoints with a
    /// hostname (upstream: CoreDNS, `plugin/kubernetes/reverse.go`).
    fn reverse_names(&self, address: IpAddr) -> Vec<RData> {
        let (mut services, mut hostnames) = (Vec::new(), Vec::new());
        for (namespace, entries) in &self.namespaces {
            for (name, entry) in entries {
                let Some(service) = &entry.service else { continue };
                if matches!(&service.target, Target::ClusterIps(ips) if ips.contains(&address)) {
                    services.extend(self.name(&[name, namespace, "svc"]));
                }
                for (_, endpoint) in entry.ready().filter(|(_, at)| at.addresses.contains(&address)) {
                    let hostname = endpoint.hostname.as_deref();
                    hostnames.extend(hostname.and_then(|own| self.name(&[own, name, namespace, "svc"])));
                }
            }
        }
        let names = if services.is_empty() { hostnames } else { services };
        unique(names.into_iter().map(|name| RData::PTR(PTR(name))))
    }

    /// The addresses of the names that SRV records point to.
    fn targets(&self, records: &[RData]) -> Vec<Record> {
        let mut names: Vec<&Name> = Vec::new();
        for record in records {
            if let RData::SRV(service) = record
                && !names.contains(&&service.target)
            {
                names.push(&service.target);
            }
        }
        let addresses = names.into_iter().flat_map(|name| {
            let labels = self.labels_below(name).unwrap_or_default();
            let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
            let found = [RecordType::A, RecordType::AAAA].map(|kind| match self.find(&labels, kind) {
                Lookup::Records(records) => records,
                Lookup::NoSuchName | Lookup::Alias(_) => Vec::new(),
            });
            found.into_iter().flatten().map(|data| record(name, data))
        });
        addresses.collect()
    }

    /// The name with these labels, lowest first, below the cluster's domain.
    fn name(&self, labels: &[&str]) -> Option<Name> {
        Name::from_labels(labels.iter().map(|label| label.as_bytes())).ok()?.append_domain(&self.domain).ok()
    }

    fn authority(&self) -> Record {
        let server = self.name(&["ns", "dns"]).unwrap_or_default();
        let admin = self.name(&["hostmaster"]).unwrap_or_default();
        let soa = SOA::new(server, admin, 1, 7200, 1800, 86400, NEGATIVE_TTL);
        Record::from_rdata(self.domain.clone(), NEGATIVE_TTL, RData::SOA(soa))
    }
}

/// A Service with the context needed to build its records.
struct ServiceRecords<'a> {
    zone: &'a Zone,
    namespace: &'a str,
    name: &'a str,
    entry: &'a Entry,
    service: &'a Service,
}

impl ServiceRecords<'_> {
    /// `<service>.<namespace>.svc`
    fn service(&self, kind: RecordType) -> Lookup {
        let addresses: Vec<IpAddr> = match &self.service.target {
            Target::ClusterIps(addresses) => addresses.clone(),
            _ => self.entry.ready().flat_map(|(_, endpoint)| endpoint.addresses.iter().copied()).collect(),
        };
        if addresses.is_empty() && self.service.target == Target::Headless {
            // Required by section 2.4.1 of the specification.
            return Lookup::NoSuchName;
        }
        let mut records = addresses_of(addresses, kind);
        if matches_type(kind, RecordType::SRV) {
            records.extend(self.ports(|_| true));
        }
        Lookup::Records(records)
    }

    /// `<hostname>.<service>.<namespace>.svc`
    fn endpoint(&self, hostname: &str, kind: RecordType) -> Lookup {
        let mut addresses = Vec::new();
        let mut records = Vec::new();
        for (slice, endpoint) in self.entry.ready() {
            let found = endpoint.addresses.iter().filter(|address| label(endpoint, **address) == hostname);
            let before = addresses.len();
            addresses.extend(found.copied());
            if addresses.len() > before && matches_type(kind, RecordType::SRV) {
                records.extend(slice.ports.iter().filter_map(|port| self.srv(Some(hostname), port, 1)));
            }
        }
        if addresses.is_empty() {
            return Lookup::NoSuchName;
        }
        records.extend(addresses_of(addresses, kind));
        Lookup::Records(unique(records))
    }

    /// `_<port>._<protocol>.<service>.<namespace>.svc`, and the name above it, which has no records.
    fn port(&self, protocol: &str, port: &[&str], kind: RecordType) -> Lookup {
        let protocol = &protocol[1..];
        let name = match port {
            [] => None,
            [port] => match port.strip_prefix('_') {
                Some(name) if !name.is_empty() => Some(name),
                _ => return Lookup::NoSuchName,
            },
            _ => return Lookup::NoSuchName,
        };
        let matching = |port: &Port| {
            port.protocol == protocol && !port.name.is_empty() && name.is_none_or(|name| port.name == name)
        };
        let records = self.ports(matching);
        match (records.is_empty(), name) {
            (true, _) => Lookup::NoSuchName,
            (false, Some(_)) if matches_type(kind, RecordType::SRV) => Lookup::Records(records),
            _ => NO_RECORDS,
        }
    }

    /// Returns the SRV records of matching ports: one for the Service, or one per endpoint if it is headless.
    fn ports(&self, matching: impl Fn(&Port) -> bool) -> Vec<RData> {
        if self.service.target != Target::Headless {
            let ports: Vec<_> = self.service.ports.iter().filter(|port| matching(port)).collect();
            let count = ports.len();
            return ports.into_iter().filter_map(|port| self.srv(None, port, count)).collect();
        }
        let mut found = Vec::new();
        for (slice, endpoint) in self.entry.ready() {
            for port in slice.ports.iter().filter(|port| matching(port)) {
                found.extend(endpoint.addresses.iter().map(|address| (label(endpoint, *address), port)));
            }
        }
        // A pod with a hostname is in a slice of each family, but has one record.
        let count = found.iter().map(|(label, port)| (label, port.number)).collect::<HashSet<_>>().len();
        unique(found.iter().filter_map(|(label, port)| self.srv(Some(label), port, count)))
    }

    /// Builds an SRV record with `CoreDNS`'s priority and weight: 100 divided among the records, at least 1.
    fn srv(&self, hostname: Option<&str>, port: &Port, count: usize) -> Option<RData> {
        let labels: Vec<&str> = hostname.into_iter().chain([self.name, self.namespace, "svc"]).collect();
        let weight = u16::try_from(100 / count.max(1)).unwrap_or(100).max(1);
        Some(RData::SRV(SRV::new(0, weight, port.number, self.zone.name(&labels)?)))
    }
}

impl Entry {
    fn ready(&self) -> impl Iterator<Item = (&Slice, &Endpoint)> {
        let all = self.slices.values().flat_map(|slice| slice.endpoints.iter().map(move |at| (slice, at)));
        all.filter(|(_, endpoint)| endpoint.ready)
    }
}

impl Answer {
    pub(crate) fn with_code(code: ResponseCode) -> Self {
        Self {
            code,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
            external_alias: None,
        }
    }

    fn with(name: &Name, records: Vec<RData>) -> Self {
        let answers = records.into_iter().map(|data| record(name, data)).collect();
        Self { answers, ..Self::with_code(ResponseCode::NoError) }
    }
}

/// An endpoint's label below its Service: its hostname, or its address as `CoreDNS` writes it.
fn label(endpoint: &Endpoint, address: IpAddr) -> String {
    endpoint.hostname.clone().unwrap_or_else(|| address.to_string().replace(['.', ':'], "-"))
}

/// `1-2-3-4.<namespace>.pod`, for any address: `CoreDNS`'s `pods insecure`, as kubeadm sets it up.
fn pod_address(dashed: &str, kind: RecordType) -> Lookup {
    let address = match dashed.replace('-', ".").parse::<Ipv4Addr>() {
        Ok(address) => IpAddr::V4(address),
        Err(_) => match dashed.replace('-', ":").parse() {
            Ok(address) => IpAddr::V6(address),
            Err(_) => return Lookup::NoSuchName,
        },
    };
    Lookup::Records(addresses_of(vec![address], kind))
}

fn matches_type(query_type: RecordType, kind: RecordType) -> bool {
    query_type == kind || query_type == RecordType::ANY
}

fn addresses_of(addresses: Vec<IpAddr>, kind: RecordType) -> Vec<RData> {
    unique(addresses.into_iter().filter_map(|address| match address {
        IpAddr::V4(address) => matches_type(kind, RecordType::A).then_some(RData::A(A(address))),
        IpAddr::V6(address) => matches_type(kind, RecordType::AAAA).then_some(RData::AAAA(AAAA(address))),
    }))
}

/// Each record once, in the order given: an endpoint may be in two slices while it moves between them.
fn unique(records: impl IntoIterator<Item = RData>) -> Vec<RData> {
    let mut seen = HashSet::new();
    records.into_iter().filter(|record| seen.insert(record.clone())).collect()
}

fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL, data)
}

/// Parses a complete address from a name in `in-addr.arpa` or `ip6.arpa`.
fn address_of(name: &Name) -> Option<IpAddr> {
    let network = name.parse_arpa_name().ok()?;
    (network.prefix_len() == network.max_prefix_len()).then_some(network.addr())
}
