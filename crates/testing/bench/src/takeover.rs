//! Measures `stead takeover` on the survivor of two servers, which promotes a standby copy.

use std::fs;
use std::time::Instant;

use anyhow::{Result, ensure};
use test_hosts::Hosts;

use crate::backup::database_set;
use crate::daemon::{BenchPaths, Daemon};
use crate::moves::wait_for;
use crate::report::{Goal, Report, Unit};
use crate::{disk, restores};

const FILE_BYTES: u64 = 20 << 20;
const FILE_COUNTS: [u64; 2] = [10, 100];
const GOAL_SECONDS: f64 = 25.0;

pub(crate) async fn measure(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    for files in FILE_COUNTS {
        let label = format!("takeover of {files} files of {}Mi", FILE_BYTES >> 20);
        eprintln!("{label}");
        let hosts = Hosts::new(2, paths.work())?;
        let [mut lost, survivor] = start_pair(paths, &hosts, files).await?;
        hosts[0].set_link_up(false)?;
        lost.kill().await?;
        crate::large::limits::evict(&survivor.dir().join("volumes"))?;

        let start = Instant::now();
        survivor.run_cli(&["takeover", hosts[0].name(), "--yes"])?;
        survivor.run_cli(&["wait", "--for=condition=Ready", "pod/db-0"])?;
        let row =
            report.row(format!("{label}: until the pod is Ready"), Unit::Seconds, Goal::target(GOAL_SECONDS));
        report.add(row, start.elapsed().as_secs_f64());

        let listing = survivor.run_cli(&["exec", "db-0", "--", "ls", "/var/lib/postgresql/data"])?;
        ensure!(listing.lines().count() as u64 == files, "the promoted copy has these files: {listing}");
        survivor.shut_down()?;
        lost.shut_down()?;
    }
    Ok(())
}

/// Starts two servers, and a pod on the first, whose files are in a standby copy on the second.
async fn start_pair(paths: &BenchPaths, hosts: &Hosts, files: u64) -> Result<[Daemon; 2]> {
    let prepare =
        |number| Daemon::prepare_on(paths, &format!("takeover-{number}"), Some(hosts.share(number)));
    let mut first = prepare(0)?;
    let mut second = prepare(1)?;
    first.launch(&["up", "--listen", &hosts[0].endpoint(6443), "--links", "routes"], &[]).await?;
    first.apply(&serde_json::json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "copied"},
        "provisioner": "stead.dev/local", "parameters": {"standbyCopies": "1"},
    }))?;
    let mut set = database_set("busybox", &["sleep", "infinity"]);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = "copied".into();
    set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = "4Gi".into();
    first.apply(&set)?;
    first.run_cli(&["wait", "--for=condition=Available", "sts/db"])?;
    let volume = first.run_cli(&["get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}"])?;
    for number in 0..files {
        fs::write(
            disk::volume_dir(first.dir(), &volume).join(number.to_string()),
            restores::random(FILE_BYTES)?,
        )?;
    }
    let join = first.run_cli(&["node", "token"])?;
    second.launch(&Vec::from_iter(join.split_whitespace().skip(1).chain(["--control-plane"])), &[]).await?;
    let prints = |args: &[&str], text: &str| first.run_cli(args).is_ok_and(|output| output.contains(text));
    wait_for("both servers", || Ok(prints(&["store", "show"], "2 of 2 are healthy"))).await?;
    wait_for("the standby copy", || Ok(prints(&["get", "standbycopies"], "Synced"))).await?;
    Ok([first, second])
}
