//! Groups the commands of `stead --help` by task, and adds examples to the help of stead's own commands.

use clap::Command;

/// The headings, each with the names of its commands.
const GROUPS: &[(&str, &str)] = &[
    ("Basic commands", "up new apply protect status why restore"),
    ("Data commands", "connect branch risks backup volume move"),
    ("Troubleshooting commands", "get ui describe logs events timeline alerts top check"),
    (
        "Workload commands",
        "create run edit patch set label annotate scale autoscale rollout wait delete image",
    ),
    ("Container commands", "exec attach debug cp port-forward"),
    ("Machine commands", "join node drain cordon uncordon takeover store stop down"),
    ("Access commands", "user auth certificate secrets proxy"),
    ("Other commands", "explain api-resources api-versions cluster-info version completion"),
];

/// Command lines, each with its purpose. One appears in the help of every command that it names.
pub const EXAMPLES: &[(&str, &str)] = &[
    ("up --detach", "Start in the background"),
    ("up --listen 10.0.0.1:6443", "Accept other machines and remote clients"),
    ("new postgres shop --size 20Gi --apply", "Create a database, and wait until it is ready"),
    ("new postgres shop --setting work_mem=64MB --diff", "Preview a change"),
    ("connect shop", "Open the database's client"),
    ("connect shop --url", "Print the connection string"),
    ("protect --backup-to s3://acme/backups", "Protect all workloads, including later ones"),
    ("protect sts/db --dry-run -o yaml", "Print the objects, for GitOps"),
    ("status", "Show what is broken or unprotected"),
    ("restore sts/db", "Return to the newest snapshot or backup, or bring back a deleted workload"),
    ("restore sts/db --at 2026-12-20 --to-namespace old", "Start a copy with the data of that day"),
    ("restore sts/db --undo", "Reverse the last restore or promotion"),
    ("branch create staging --from ns/shop", "Copy an application, with new passwords"),
    (
        "branch create pr-12 --from ns/shop --scrub scrub.sql --expire 3d",
        "Remove private data first, and end in 3 days",
    ),
    ("branch refresh staging", "Replace the data with the source's current data"),
    ("rollout undo sts/db --with-data", "Undo an update together with its changes to the data"),
    ("rollout rehearse sts/db --image postgres=postgres:15", "Try an image on a copy of the data"),
    ("why", "Explain everything that is waiting in the namespace"),
    ("why sts/db", "Explain one StatefulSet"),
    ("ui --no-browser", "Print the address instead of opening it"),
    ("risks", "Show what each failure would cost"),
    ("risks --lose node/b", "Show the cost of one failure"),
    ("backup create /mnt/backups --init", "Create a repository and its first backup"),
    ("backup schedule s3://acme/db --cron @daily", "Back up every day"),
    ("backup prune --keep-last 3 --dry-run", "Show which backups would be removed"),
    ("backup copy /mnt/backups s3://acme/db", "Carry the backups over to another provider"),
    ("backup restore --only sts/db", "Replace the data of one StatefulSet with its backup"),
    ("volume copies data-db-0", "List the snapshots, standby copies and backups of a PVC"),
    ("volume snapshot sts/db --name before-upgrade", "Capture all volumes at one instant"),
    ("volume rollback sts/db before-upgrade", "Return to that snapshot"),
    ("volume resize data-db-0 20Gi", "Expand a volume"),
    ("volume move data-db-0 --to b", "Move a volume and its pod to node b"),
    ("move sts/db --to prod.kubeconfig", "Move to another cluster"),
    ("timeline sts/db --since 2d", "Show the last two days of a StatefulSet"),
    ("alerts add https://hooks.example.com/stead", "Send alerts to a webhook"),
    ("check --bundle stead-bundle.tar.gz", "Write a support bundle"),
    (
        "image import app:1 -n shop",
        "Send an image of Docker or Podman to a remote cluster, for one namespace",
    ),
    ("image import app.tar", "Import the output of `docker save`; - reads it from stdin"),
    ("join https://10.0.0.1:6443 --token TOKEN --detach", "Join with the output of `stead node token`"),
    ("node token", "Print the command for a new machine"),
    ("node remove b", "Move everything off node b, and remove it"),
    ("drain b", "Move the pods and volumes off node b"),
    ("drain b --reboot", "Prepare a short reboot, without copying data"),
    ("takeover a", "Continue without machine a, once it is switched off"),
    ("store show", "Show the leader and the health of each server"),
    ("down", "Stop the pods in order, and keep their data"),
    ("user add ann --role view -n shop", "Print a kubeconfig that can read one namespace"),
    ("certificate ls", "Show when each certificate expires"),
    ("secrets rotate-key", "Re-encrypt all Secrets"),
];

/// A builder method for the attribute `#[command]`.
pub trait TaskHelp {
    /// Groups the visible commands, and adds the examples.
    fn with_task_help(self) -> Self;
}

impl TaskHelp for Command {
    fn with_task_help(self) -> Self {
        let (header, literal) = (*self.get_styles().get_header(), *self.get_styles().get_literal());
        let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
        for (heading, names) in GROUPS {
            template += &format!("\n{header}{heading}:{header:#}\n");
            let commands = names.split(' ').filter_map(|name| self.find_subcommand(name));
            for command in commands.filter(|command| !command.is_hide_set()) {
                let about = command.get_about().map(ToString::to_string).unwrap_or_default();
                let summary = about.split([';', ':']).next().unwrap_or_default();
                template += &format!("  {literal}{:14}{literal:#} {summary}\n", command.get_name());
            }
        }
        template += &format!("\n{header}Options:{header:#}\n{{options}}");
        self.help_template(template).mut_subcommands(|command| add_examples(command, ""))
    }
}

/// `parents` has the names of the enclosing subcommands, each followed by a space.
fn add_examples(command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let examples = EXAMPLES.iter().filter(|(line, _)| line.starts_with(&path) || *line == path.trim_end());
    let examples = Vec::from_iter(examples.map(|(line, purpose)| format!("  # {purpose}\n  stead {line}")));
    if examples.is_empty() {
        return command;
    }
    let header = *command.get_styles().get_header();
    let text = format!("{header}Examples:{header:#}\n{}", examples.join("\n\n"));
    command.after_help(text).mut_subcommands(|command| add_examples(command, &path))
}
