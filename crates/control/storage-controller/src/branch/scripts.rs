//! Runs the program of a template that scrubs, dumps, loads and secures a database, in the database's pods.

use plan_core::objects::name;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Plan, World};
use storage_plan::branch::{self, BranchDatabase, BranchPhase, Part};
use storage_plan::operation::branch::enter;
use templates::{Catalog, scrubbed_databases};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tunnel::node_streams::{ContainerRef, ExecSession};

use super::Job;
use crate::exec::{self, read_tail};
use crate::{Error, ErrorContext, Result};

/// The parts of a dump, in the order in which they are loaded.
const DUMP_PARTS: [&str; 2] = ["1", "2"];

impl Job<'_> {
    pub(super) async fn scrub(&self) -> Result<Plan> {
        let (cx, branch) = (self.cx, self.branch);
        let dumped = Vec::from_iter(branch.status.databases.iter().filter(|database| database.dumped));
        if !dumped.is_empty() {
            self.write(enter(branch, BranchPhase::Scrubbing, cx.now()).actions).await?;
        }
        for database in dumped {
            let name = &database.name;
            if let Some(sql) = branch.spec.scrub.get(name) {
                cx.update_status(&**branch, |status| status.progress = format!("running the SQL on {name}"))
                    .await?;
                let session = self.start(Part::Scrub, database, &["scrub"]).await?;
                feed(session, sql.as_bytes()).await.context(format!("cannot scrub {name}"))?;
            }
            cx.update_status(&**branch, |status| status.progress = format!("loading a dump of {name}"))
                .await?;
            for part in DUMP_PARTS {
                self.reload(database, part).await?;
            }
        }
        Ok(enter(&cx.latest(branch), BranchPhase::Copying, cx.now()))
    }

    /// Pipes a part of the hidden copy's dump into the new database.
    async fn reload(&self, database: &BranchDatabase, part: &str) -> Result<()> {
        let mut arguments = vec!["dump", part];
        arguments.extend(
            self.branch.spec.scrub.get(&database.name).into_iter().flat_map(|sql| scrubbed_databases(sql)),
        );
        let mut dump = self.start(Part::Scrub, database, &arguments).await?;
        let load = self.start(Part::Load, database, &["load", part]).await?;
        let output = dump.stdout.take().context("the dump has no output")?;
        // A failed load stops reading, so the dump might never end.
        let loaded =
            async { feed(load, output).await.context(format!("cannot load the dump of {}", database.name)) };
        let dumped =
            async { feed(dump, tokio::io::empty()).await.context(format!("cannot dump {}", database.name)) };
        tokio::try_join!(dumped, loaded).map(drop)
    }

    pub(super) async fn secure(&self) -> Result<()> {
        let catalog = Catalog::built_in();
        let ns = name(&self.branch.metadata);
        for database in &self.branch.status.databases {
            let found =
                Workload::find(&self.cx.informers.world(), ns, WorkloadRef::StatefulSet(&database.name))
                    .is_some_and(|found| found.replicas() > 0);
            if found && catalog.branch_script(&database.app).is_some() {
                let session = self.start(Part::Main, database, &["secure"]).await?;
                let context = format!(
                    "the branch has its data, but not all roles of {} have new passwords",
                    database.name
                );
                feed(session, tokio::io::empty()).await.context(context)?;
            }
        }
        Ok(())
    }

    async fn start(&self, part: Part, database: &BranchDatabase, arguments: &[&str]) -> Result<ExecSession> {
        let catalog = Catalog::built_in();
        let script =
            catalog.branch_script(&database.app).context("its template has no program for branches")?;
        let command = ["bash", "-c", script, "branch.sh"]
            .into_iter()
            .chain(arguments.iter().copied())
            .map(str::to_owned)
            .collect();
        let ns = self.branch.namespace_of(part);
        let container = primary(&self.cx.informers.world(), &ns, &database.name);
        let container =
            container.context(format!("sts/{} in namespace {ns} has no primary", database.name))?;
        exec::start(self.cx, &container, command, true).await
    }
}

fn primary(world: &World, ns: &str, database: &str) -> Option<ContainerRef> {
    let primaries = branch::primaries(world, ns);
    let pods = Workload::find(world, ns, WorkloadRef::StatefulSet(database))?.pods(world);
    exec::default_container(
        pods.into_iter().find(|pod| primaries.iter().any(|one| one == name(&pod.metadata)))?,
    )
}

/// Sends the input to a command, and waits until that has succeeded. The error is the end of its stderr.
async fn feed(session: ExecSession, mut input: impl AsyncRead + Unpin + Send) -> Result<()> {
    let ExecSession { stdin, stdout, stderr, exit, .. } = session;
    let send = async move {
        let Some(mut stdin) = stdin else { return Ok(()) };
        tokio::io::copy(&mut input, &mut stdin).await?;
        stdin.flush().await
    };
    let (sent, _, errors, exit) = tokio::join!(send, read_tail(stdout), read_tail(stderr), exit);
    match exit.map_err(|status| Error::Other(status.message))? {
        0 => Ok(sent?),
        // Earlier lines can quote the statement, with its values.
        code => Err(Error::Other(match errors.lines().rfind(|line| !line.trim().is_empty()) {
            Some(line) => line.to_owned(),
            None => format!("the program exited with code {code}"),
        })),
    }
}
