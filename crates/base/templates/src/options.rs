//! Merges and validates the options of the command line, the existing database and the template.

use std::collections::BTreeMap;
use std::net::IpAddr;

use apimachinery::names;
use apimachinery::quantity::Quantity;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::definition::Definition;
use crate::{AccountChange, Error};

const DEFAULT_CPU: &str = "100m";

/// The options of a database. They are stored in its Secret, so the serialized names are stable.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Options {
    /// The number of servers.
    pub replicas: Option<u32>,
    /// The size of each data volume.
    pub size: Option<String>,
    /// The memory request and limit of each server.
    pub memory: Option<String>,
    /// The CPU request of each server.
    pub cpu: Option<String>,
    /// The StorageClass; empty for the default one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// The image; empty for the template's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The type of the Service for writes.
    pub service_type: Option<String>,
    /// The address ranges of the clients that a LoadBalancer accepts; empty for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ranges: Option<Vec<String>>,
    /// Whether clients outside the cluster can also reach the servers for reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expose_reads: Option<bool>,
    /// The issuer of the certificate: `stead` or `cert-manager`.
    pub tls: Option<String>,
    /// Further names and addresses for the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<String>>,
    /// The template's own parameters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// The engine's settings. `None` removes one from an existing database.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Option<String>>,
    /// A change of the users. Its result is stored in the Secret's keys instead.
    #[serde(skip)]
    pub account_change: Option<AccountChange>,
}

impl Options {
    fn defaults(definition: &Definition, previous: Option<&Self>) -> Self {
        let parameters = definition.parameters.iter().map(|(key, parameter)| {
            let has_set = |options: &Self, key: &String| {
                options.parameters.get(key).is_some_and(|value| !value.is_empty())
            };
            let is_older = previous.is_some_and(|previous| {
                parameter.existing_if.as_ref().is_none_or(|other| has_set(previous, other))
            });
            let value = match &parameter.existing {
                Some(value) if is_older => value,
                _ => &parameter.default,
            };
            (key.clone(), value.clone())
        });
        Self {
            replicas: definition.replicas.as_ref().map(|limits| limits.default),
            size: definition.size.as_ref().map(|limits| limits.default.clone()),
            memory: Some(definition.memory.default.clone()),
            cpu: Some(DEFAULT_CPU.to_owned()),
            service_type: Some("ClusterIP".to_owned()),
            tls: Some("stead".to_owned()),
            parameters: parameters.collect(),
            ..Self::default()
        }
    }

    /// Takes the unset options from `fallback`.
    fn or(self, fallback: Self) -> Self {
        let mut settings = fallback.settings;
        settings.extend(self.settings);
        settings.retain(|_, value| value.is_some());
        Self {
            replicas: self.replicas.or(fallback.replicas),
            size: self.size.or(fallback.size),
            memory: self.memory.or(fallback.memory),
            cpu: self.cpu.or(fallback.cpu),
            storage_class: self.storage_class.or(fallback.storage_class),
            image: self.image.or(fallback.image),
            service_type: self.service_type.or(fallback.service_type),
            source_ranges: self.source_ranges.or(fallback.source_ranges),
            expose_reads: self.expose_reads.or(fallback.expose_reads),
            tls: self.tls.or(fallback.tls),
            hosts: self.hosts.or(fallback.hosts),
            parameters: fallback.parameters.into_iter().chain(self.parameters).collect(),
            settings,
            account_change: None,
        }
    }

    /// Returns the effective options and the template's variables for them. The options include the defaults, so that a
    /// later release with other defaults does not change the database.
    pub(crate) fn resolve(
        &self,
        definition: &Definition,
        previous: Option<&Self>,
    ) -> Result<(Self, Value), Error> {
        if let Some(key) = self.parameters.keys().find(|key| !definition.parameters.contains_key(*key)) {
            let reason = match Vec::from_iter(definition.parameters.keys().cloned()).join(", ").as_str() {
                "" => "this application has no parameters".to_owned(),
                known => format!("use one of {known}"),
            };
            return Err(Error::invalid("--set", key, reason));
        }
        self.check_applicable(definition)?;
        let base = previous.cloned().unwrap_or_default().or(Self::defaults(definition, previous));
        let options = self.clone().or(base.clone());
        for (key, parameter) in &definition.parameters {
            parameter.check(key, &options.parameters[key], previous.and(base.parameters.get(key)))?;
        }
        for (key, value) in &options.settings {
            definition.check_setting(key, text(value))?;
        }
        definition
            .replicas
            .iter()
            .try_for_each(|limits| limits.check(options.replicas.unwrap_or_default()))?;
        let size_mib = definition.size.as_ref().map(|limits| limits.parse_mib("--size", text(&options.size)));
        options.check_formats()?;
        if self.expose_reads == Some(true) && text(&options.service_type) == "ClusterIP" {
            return Err(Error::Rejected("--expose-reads needs an exposed database: add --expose".to_owned()));
        }
        let variables = json!({
            "replicas": options.replicas,
            "size": options.size,
            "size_mib": size_mib.transpose()?,
            "memory": options.memory,
            "memory_mib": definition.memory.parse_mib("--memory", text(&options.memory))?,
            "cpu": options.cpu,
            "storage_class": text(&options.storage_class),
            "image": text(&options.image),
            "service_type": options.service_type,
            "source_ranges": options.source_ranges.as_deref().unwrap_or_default(),
            "expose_reads": options.expose_reads,
            "tls": options.tls,
            "hosts": options.hosts.as_deref().unwrap_or_default(),
            "params": options.parameter_variables(),
            "settings": options.settings,
            "revision": definition.fixes.len(),
            "previous": previous.map(|_| json!({
                "replicas": base.replicas,
                "params": base.parameter_variables(),
                "settings": base.settings,
            })),
        });
        Ok((options, variables))
    }

    /// Rejects the options that the template would ignore.
    fn check_applicable(&self, definition: &Definition) -> Result<(), Error> {
        let is_addon = definition.addon.is_some();
        let account_flag = self.account_change.as_ref().map(AccountChange::flag);
        let flags = [
            ("--replicas", self.replicas.is_some() && definition.replicas.is_none()),
            ("--size", self.size.is_some() && definition.size.is_none()),
            ("--storage-class", self.storage_class.is_some() && definition.size.is_none()),
            ("--expose-to", self.source_ranges.is_some() && is_addon),
            ("--expose", self.service_type.is_some() && is_addon),
            ("--expose-reads", self.expose_reads.is_some() && !definition.can_expose_reads),
            (account_flag.unwrap_or_default(), account_flag.is_some() && definition.accounts.is_none()),
            ("--tls", self.tls.is_some() && is_addon),
            ("--host", self.hosts.is_some() && is_addon),
        ];
        match flags.iter().find(|(_, is_ignored)| *is_ignored) {
            Some((flag, _)) => Err(Error::Rejected(format!(
                "{flag} does not apply to this application: omit it, or list the options with `stead new`"
            ))),
            None => Ok(()),
        }
    }

    /// Checks the options whose rules are the same for all templates. They may come from an edited annotation.
    fn check_formats(&self) -> Result<(), Error> {
        let check = |flag, value: &Option<String>, is_valid: fn(&str) -> bool, reason| match text(value) {
            value if is_valid(value) => Ok(()),
            value => Err(Error::invalid(flag, value, reason)),
        };
        let is_cpu = |cpu: &str| Quantity::parse(cpu).is_ok_and(|cpu| cpu.milli_value() > 0);
        check("--cpu", &self.cpu, is_cpu, "use a number of cores, such as 2 or 500m")?;
        let is_class = |class: &str| class.is_empty() || names::dns1123_subdomain(class).is_ok();
        check("--storage-class", &self.storage_class, is_class, "use a name from `stead get storageclass`")?;
        let is_image = |image: &str| image.chars().all(|c| c.is_ascii_alphanumeric() || "./:@_-".contains(c));
        check("--image", &self.image, is_image, "use the form REGISTRY/NAME:TAG")?;
        let is_type = |kind: &str| matches!(kind, "ClusterIP" | "LoadBalancer" | "NodePort");
        check("--expose", &self.service_type, is_type, "use LoadBalancer, NodePort or none")?;
        for range in self.source_ranges.iter().flatten() {
            if apimachinery::cidr::parse_strict(range).is_none() {
                return Err(Error::invalid(
                    "--expose-to",
                    range,
                    "use a range such as 192.0.2.0/24 or 192.0.2.7/32",
                ));
            }
            if text(&self.service_type) == "NodePort" {
                let reason = "a NodePort accepts every client: omit --expose=NodePort, or add --expose-to=''";
                return Err(Error::invalid("--expose-to", range, reason));
            }
        }
        check(
            "--tls",
            &self.tls,
            |tls| matches!(tls, "stead" | "cert-manager"),
            "use stead or cert-manager",
        )?;
        let is_host = |host: &str| host.parse::<IpAddr>().is_ok() || names::dns1123_subdomain(host).is_ok();
        match self.hosts.iter().flatten().find(|host| !is_host(host)) {
            Some(host) => Err(Error::invalid("--host", host, "use a lowercase DNS name or an IP address")),
            None => Ok(()),
        }
    }

    fn parameter_variables(&self) -> Value {
        self.parameters.iter().map(|(key, value)| (key.replace('-', "_"), value.as_str())).collect()
    }
}

fn text(option: &Option<String>) -> &str {
    option.as_deref().unwrap_or_default()
}
