//! `stead certificate`: lists and rotates the cluster's certificates.

mod list;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use apiserver::pki::RotationPhase;
use cluster::certificates::{Progress, ROTATION, RotationRequest};
use cluster::join::{self, Membership};
use datadir::Instance;
use http::Method;
use jiff::SignedDuration;
use serde_json::json;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, gate, outln};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Flags of `stead certificate`.
#[derive(Clone, Debug, clap::Args)]
pub struct Certificate {
    #[command(subcommand)]
    verb: CertificateCommand,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum CertificateCommand {
    /// List this machine's certificates with their expiry; on a server, also those of the other nodes
    #[command(alias = "list")]
    Ls {
        /// Output format
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<list::Format>,
    },
    /// Replace the certificates and keys of all machines while pods keep running; on a worker, only its own
    Rotate(Rotate),
}

#[derive(Clone, Debug, clap::Args)]
struct Rotate {
    /// Also replace the cluster CA and its key, which revokes all client certificates
    #[arg(long)]
    ca: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Stop waiting after this long without progress; the rotation continues
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = cli::parse_duration)]
    timeout: SignedDuration,
}

/// Runs `stead certificate …`.
pub fn run(certificate: &Certificate, data_dir: &Path) -> Result<()> {
    let instance = Instance::find(data_dir)?;
    let runtime = stead_console::runtime()?;
    match &certificate.verb {
        CertificateCommand::Ls { output } => runtime.block_on(list::run(&instance, *output)),
        CertificateCommand::Rotate(rotate) if instance.role().is_agent() => {
            runtime.block_on(rotate.on_worker(&instance))
        }
        CertificateCommand::Rotate(rotate) => runtime.block_on(rotate.on_server(&instance)),
    }
}

impl Rotate {
    async fn on_worker(&self, instance: &Instance) -> Result<()> {
        if self.ca {
            bail!("this machine is a worker and does not have the CA's key: run the command on a server");
        }
        let membership = Membership::open(instance).await?;
        membership.renew_now().await.context("cannot obtain a new certificate")?;
        outln!("node {} has a new certificate", membership.node);
        Ok(())
    }

    async fn on_server(&self, instance: &Instance) -> Result<()> {
        if instance.lock_holder().is_none() {
            bail!("stead is not running: start it with `{}`, then rotate", instance.command("up --detach"));
        }
        if self.ca {
            let mut plan = ChangePlan::default();
            plan.add_effect("every copy of the admin kubeconfig, and every user's certificate", "is revoked");
            gate(&Out::stdout(), &plan, Consent::from_yes(self.yes))?;
        }
        self.request_and_wait(instance).await?;
        if self.ca {
            outln!(
                "the CA and all certificates are new, and the old CA is no longer trusted: copy {} to your clients \
                 again, and take a new backup",
                instance.kubeconfig().display()
            );
        } else {
            outln!(
                "all certificates are new; the old ones stay valid until they expire or the CA is rotated (--ca)"
            );
        }
        Ok(())
    }

    async fn request_and_wait(&self, instance: &Instance) -> Result<()> {
        let client = join::local_first_client(instance).await?;
        let request = json!(RotationRequest { id: format!("{:016x}", rand::random::<u64>()), ca: self.ca });
        let (path, mut last, mut since) = (format!("/servers/{ROTATION}"), None, Instant::now());
        loop {
            let obstacle = match informers::send_json(&client, Method::POST, &path, &request).await {
                Ok(response) => {
                    let progress: Progress = serde_json::from_value(response)?;
                    let Some(first) = progress.waiting_for.first() else { return Ok(()) };
                    let step = describe(&progress);
                    if last.as_ref() != Some(&progress) {
                        eprintln!("{step}");
                        (last, since) = (Some(progress.clone()), Instant::now());
                    }
                    anyhow!(
                        "the rotation is {step}: start stead there, and it completes automatically; if \
                         the node is permanently lost, remove it with `{}`",
                        instance.command(&format!("node remove {first}"))
                    )
                }
                // The leader may be changing, or have closed a connection that the old CA authenticated.
                Err(error) => anyhow::Error::new(error).context("cannot rotate the certificates"),
            };
            if since.elapsed() >= self.timeout.unsigned_abs() {
                return Err(obstacle);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn describe(progress: &Progress) -> String {
    let action = match progress.phase {
        RotationPhase::Distributing => "receive the new CA",
        RotationPhase::Reissuing => "switch to the new CA",
        RotationPhase::Stable => "install new credentials",
    };
    let names: Vec<&str> = progress.waiting_for.iter().map(String::as_str).collect();
    format!(
        "waiting for {} {} to {action}",
        if names.len() == 1 { "node" } else { "nodes" },
        names.join(", ")
    )
}
