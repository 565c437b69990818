//! `run`: creates a pod from flags (`k8s.io/kubectl/pkg/cmd/run`).

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::patch::merge;
use jiff::SignedDuration;
use serde_json::{Map, Value, json};

use crate::duration;
use crate::error::Error;
use crate::output::{DryRun, Report};
use crate::remote;
use crate::selection::{Filters, ObjectQuery};
use crate::session::Session;

/// Flags of `run`.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "kubectl's flags")]
pub struct Run {
    /// The pod's name
    name: String,
    /// The image of the container
    #[arg(long, value_name = "IMAGE")]
    image: String,
    #[arg(long, value_name = "POLICY", help = "Image pull policy: Always, IfNotPresent, Never")]
    image_pull_policy: Option<String>,
    #[arg(
        long,
        value_name = "POLICY",
        default_value = "Always",
        help = "Restart policy: Always, OnFailure, Never"
    )]
    restart: String,
    /// An environment variable; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// The port that the container serves
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Create a Service for the port, too
    #[arg(long, requires = "port")]
    expose: bool,
    /// Labels of the pod; run=NAME by default
    #[arg(short = 'l', long, value_name = "KEY=VALUE,…", value_delimiter = ',')]
    labels: Vec<String>,
    /// Annotations of the pod; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    annotations: Vec<String>,
    /// JSON to merge into the pod
    #[arg(long, value_name = "JSON")]
    overrides: Option<String>,
    /// Run the container as privileged
    #[arg(long)]
    privileged: bool,
    /// Attach to the container once it runs
    #[arg(long)]
    attach: bool,
    /// Pass stdin to the container, and attach to it
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a terminal; needs --stdin
    #[arg(short = 't', long, requires = "stdin")]
    tty: bool,
    /// Keep stdin open after the first client detaches
    #[arg(long)]
    leave_stdin_open: bool,
    /// Delete the pod after it has ended
    #[arg(long)]
    rm: bool,
    /// How long to wait for the pod to run
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration::parse)]
    pod_running_timeout: SignedDuration,
    /// Print only the container's output
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Use what follows -- as the command, not as arguments
    #[arg(long)]
    command: bool,
    #[command(flatten)]
    report: Report,
    /// Arguments, after --
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

impl Run {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let joins = self.attach || self.stdin;
        let dry_run = self.report.dry_run;
        if self.rm && !joins {
            return Err(Error::plain("--rm should only be used for attached containers: add -i or --attach"));
        }
        if joins && dry_run != DryRun::None {
            return Err(Error::plain(
                "--dry-run cannot be used with attached containers options (--attach, --stdin, or --tty)",
            ));
        }
        let pod = self.create(session, self.pod()?).await?;
        if self.expose {
            let service = self.create(session, self.service(&pod)).await?;
            self.report.print_result(session, &session.resource("services").await?, &service, "created")?;
        }
        if !joins {
            return self.report.print_result(session, &session.resource("pods").await?, &pod, "created");
        }
        let outcome = self.attach_to(session, &pod).await;
        if self.rm {
            let query = ObjectQuery::named(session.resource("pods").await?, pod.namespace(), pod.name());
            let options =
                json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": pod.uid()}});
            session.api.delete(&query.url(&Filters::default()), &options).await?;
            if !self.quiet {
                session.println(format!("pod {:?} deleted", pod.name()))?;
            }
        }
        outcome
    }

    async fn create(&self, session: &Session, mut object: Value) -> Result<Value, Error> {
        let dry_run = self.report.dry_run;
        if dry_run == DryRun::Client {
            return Ok(object);
        }
        object["metadata"]["namespace"] = session.namespace.as_str().into();
        let url = session.resource_of(&object).await?.collection(Some(&session.namespace));
        session.api.create(&url.with("dryRun", dry_run.parameter()), &object).await
    }

    /// Attaches to the pod. If its container will not restart, its exit code becomes the command's.
    async fn attach_to(&self, session: &Session, pod: &Value) -> Result<(), Error> {
        let limit = duration::effective_timeout(self.pod_running_timeout);
        let container = pod["spec"]["containers"][0]["name"].as_str().unwrap_or_default();
        remote::attach_when_started(session, pod, container, limit, (self.stdin, self.tty)).await?;
        if self.leave_stdin_open || self.restart != "Never" {
            return Ok(());
        }
        let is_finished =
            |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        let pod = remote::wait_for_pod(session, pod, Duration::MAX, is_finished).await?;
        if pod["status"]["phase"] == "Succeeded" {
            return Ok(());
        }
        let terminated = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
        let (namespace, reason) = (pod.namespace(), terminated["reason"].as_str().unwrap_or_default());
        session.eprintln(format!("pod {namespace}/{} terminated ({reason})", pod.name()))?;
        Err(Error::Exit(
            terminated["exitCode"].as_u64().and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
        ))
    }

    fn pod(&self) -> Result<Value, Error> {
        if !["Always", "OnFailure", "Never"].contains(&self.restart.as_str()) {
            return Err(Error::plain(format!(
                "invalid restart policy: {}: choose Always, OnFailure or Never",
                self.restart
            )));
        }
        let mut container = json!({"name": self.name, "image": self.image, "resources": {}});
        if !self.arguments.is_empty() {
            container[if self.command { "command" } else { "args" }] = json!(self.arguments);
        }
        if !self.env.is_empty() {
            let env = parse_pairs(&self.env, "env")?;
            container["env"] =
                env.into_iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        }
        if let Some(port) = self.port {
            container["ports"] = json!([{"containerPort": port}]);
        }
        if let Some(policy) = &self.image_pull_policy {
            container["imagePullPolicy"] = policy.as_str().into();
        }
        if self.privileged {
            container["securityContext"] = json!({"privileged": true});
        }
        if self.stdin {
            container["stdin"] = true.into();
            container["stdinOnce"] = (!self.leave_stdin_open).into();
        }
        if self.tty {
            container["tty"] = true.into();
        }
        let labels = match self.labels.as_slice() {
            [] => json!({"run": self.name}),
            labels => parse_pairs(labels, "labels")?.into(),
        };
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name, "labels": labels},
            "spec": {"containers": [container], "restartPolicy": self.restart, "dnsPolicy": "ClusterFirst"}});
        if !self.annotations.is_empty() {
            pod["metadata"]["annotations"] = parse_pairs(&self.annotations, "annotations")?.into();
        }
        if let Some(overrides) = &self.overrides {
            let overrides: Value = serde_json::from_str(overrides)
                .map_err(|error| Error::plain(format!("--overrides is not JSON: {error}")))?;
            merge::apply(&mut pod, &overrides);
        }
        Ok(pod)
    }

    fn service(&self, pod: &Value) -> Value {
        let port = json!({"port": self.port, "protocol": "TCP", "targetPort": self.port});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": self.name},
            "spec": {"selector": pod["metadata"]["labels"], "ports": [port]}})
    }
}

/// Parses `KEY=VALUE` arguments into a map.
pub(super) fn parse_pairs(args: &[String], flag: &str) -> Result<Map<String, Value>, Error> {
    let pair = |word: &String| match word.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.into())),
        _ => Err(Error::plain(format!("invalid {flag} {word:?}: write --{flag}=KEY=VALUE"))),
    };
    args.iter().map(pair).collect()
}
