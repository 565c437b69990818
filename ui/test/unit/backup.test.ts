import assert from "node:assert/strict";
import { test } from "node:test";

import type { Backup } from "../../src/data/objects.ts";
import { Store } from "../../src/data/store.ts";
import { backupSeries } from "../../src/model/backup.ts";
import { StatusIndex } from "../../src/model/findings.ts";
import { workloadsOf } from "../../src/model/workload.ts";

function backup(namespace: string, day: number, phase: string): Backup {
  const time = `2026-01-0${day}T00:00:00Z`;
  return {
    metadata: { name: `b${day}`, namespace, creationTimestamp: time }, spec: { allNamespaces: namespace === "kube-system" },
    status: { phase, repository: "disk", id: `id${day}`, startTime: time, completionTime: phase === "Running" ? null : time },
  };
}

test("a series of backups reports its latest result and its last complete backup", () => {
  const backups = [
    backup("kube-system", 1, "Completed"), backup("blog", 2, "Failed"), backup("blog", 3, "Completed"),
    backup("shop", 4, "Completed"), backup("shop", 5, "Failed"), backup("shop", 6, "Running"),
  ];
  const metadata = { name: "nightly", namespace: "kube-system" };
  const schedule = { metadata, spec: { allNamespaces: true, schedule: "@daily" }, status: { overdue: true } };
  assert.deepEqual(backupSeries(backups, [schedule]).map((row) => [row.scope, row.health.label, row.lastComplete?.id]),
    [["shop", "Failed", "id4"], ["All namespaces", "Overdue", "id1"], ["blog", "Complete", "id3"]]);
});

test("a workload shows the leader's answer, and not its own record of a backup", () => {
  const last = { id: "5d0c1a2f", time: "2026-01-02T03:15:00Z", repository: "disk" };
  const annotations = { "stead.dev/last-backup": JSON.stringify({ ...last, uid: "db" }) };
  const store = new Store((flush) => flush());
  const sets = ["db", "new", "wiki"].map((name) => ({ metadata: { namespace: "shop", name, uid: name, annotations } }));
  store.replace("statefulsets", sets);
  const set = (name: string) => ({ namespace: "shop", object: `statefulset/${name}` });
  const problem = { reason: "Lost", message: "backup 5d0c1a2f is damaged or removed" };
  const data = [{ ...set("db"), problem }, { ...set("wiki"), backup: last }];
  const status = new StatusIndex({ workloadsWithData: 2, backedUp: 1, data, findings: [], starting: [] });
  assert.deepEqual(workloadsOf(store, 0, status).map(({ backup, backupProblem }) => backup ?? backupProblem),
    [problem, undefined, last]);
});
