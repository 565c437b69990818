import assert from "node:assert/strict";
import { test } from "node:test";

import type { Restore } from "../../src/data/objects.ts";
import { Store } from "../../src/data/store.ts";
import type { ListedCopy, Role } from "../../src/data/volumes.ts";
import { restoreBackup, restoreCopy } from "../../src/model/data-actions.ts";
import { lastRestore } from "../../src/model/restore.ts";
import { claimScope, copiesOf, timeAxis } from "../../src/model/volume.ts";
import { workloadsOf } from "../../src/model/workload.ts";

const day = (number: number) => `2026-01-0${number}T00:00:00Z`;
const named = (name: string, more = {}) => ({ metadata: { name, namespace: "shop", uid: name, ...more } });
const SET = { namespace: "shop", target: "sts/db", claims: ["data-db-0", "data-db-1"] };

test("a restore covers all replicas, even if no pod exists", () => {
  const store = new Store(() => undefined);
  const ownerReferences = [{ apiVersion: "postgresql.cnpg.io/v1", kind: "Cluster", name: "pg", uid: "pg", controller: true }];
  const volumes = ["files", "archive"].map((name) => ({ name, persistentVolumeClaim: { claimName: name } }));
  store.replace("statefulsets", [{ ...named("db"), spec: { volumeClaimTemplates: [named("data")] } }]);
  const containers = [{ name: "web", volumeMounts: [{ name: "files" }, { name: "archive", readOnly: true }] }];
  store.replace("deployments", [{ ...named("web"), spec: { template: { spec: { containers, volumes } } } }]);
  store.replace("persistentvolumeclaims", [...SET.claims.map((name) => named(name)), named("pg-1", { ownerReferences })]);
  const scope = (claim: string) => claimScope("shop", claim, workloadsOf(store, 0), store.all("persistentvolumeclaims"));
  assert.deepEqual(scope("data-db-1"), SET);
  assert.deepEqual(["data-db-7", "pg-1", "files", "archive", "data-db-0-copy"].map((claim) => scope(claim).target),
    ["sts/db", "cluster.postgresql.cnpg.io/pg", "deploy/web", "pvc/archive", "pvc/data-db-0-copy"]);
});

test("each copy is restored by the command for its role", () => {
  const copy = (role: Role, name: string, time: number): ListedCopy =>
    ({ role, name, location: "backuprepository/disk", relation: "older", version: { time: day(time) } });
  // The backup is the oldest copy, but a wrong clock has dated it ahead.
  const listed = [copy("standby", "x", 5), copy("trash", "old", 4), copy("snapshot", "snapshot-s", 2), copy("backup", "5d0c", 9)];
  const snapshots = [named("s", { labels: { "stead.dev/group-snapshot": "noon" } }), named("csi", { creationTimestamp: day(3) })];
  const status = { phase: "Completed", replaced: true, volumes: [{ claim: "data-db-0", hadData: true, stagedAs: "old" }] };
  const commands = copiesOf(listed, snapshots, [{ ...named("r"), status }], 0).map((each) => {
    const action = restoreCopy(SET, "data-db-0", each);
    return action?.args(Object.fromEntries(action.fields.map(({ name, value }) => [name, value]))).join(" ");
  });
  assert.deepEqual(commands, [
    undefined, "backup restore --undo r -n shop", "volume restore csi data-db-0-copy -n shop",
    "restore sts/db --from=noon -n shop", "backup restore disk 5d0c --only sts/db -n shop",
  ]);
});

test("the data that a running restore has staged is not offered for adoption", () => {
  const staged: ListedCopy = { role: "superseded", name: "new", location: "", relation: "older", version: { time: day(1) } };
  const restore = (phase: string) => ({ ...named("r"), status: { phase, volumes: [{ claim: "data", stagedAs: "new" }] } });
  assert.deepEqual(["Stopping", "Failed"].map((phase) => copiesOf([staged], [], [restore(phase)], 0).length), [0, 1]);
});

test("a copy into the same namespace needs the confirmation of a restore in place", () => {
  const { dataLoss } = restoreBackup(SET, { name: "5d0c", location: "disk", time: 0 });
  assert.equal(dataLoss({ mode: "copy", to: "look" }), undefined);
  assert.ok(dataLoss({ mode: "copy", to: "shop" }));
});

test("dry runs, rehearsals, other sets and old results are not shown as restores", () => {
  const specs = [{}, { dryRun: true }, { rehearsal: {} }, { only: ["sts/db2"] }];
  const restores = specs.map((spec, index): Restore => ({
    ...named(`r${index}`, { creationTimestamp: day(1) }), spec: { only: ["sts/db"], ...spec }, status: { phase: "Completed" },
  }));
  assert.equal(lastRestore(SET, restores, Date.parse(day(1)))?.metadata.name, "r0");
  assert.equal(lastRestore(SET, restores, Date.parse(day(3))), undefined);
  const rollback = { ...named("rollback"), status: { phase: "Staging", volumes: [{ claim: "data-db-1" }] } };
  assert.equal(lastRestore(SET, [...restores, rollback], Date.parse(day(1))), rollback);
});

test("the time axis has round labels and includes the oldest copy", () => {
  assert.deepEqual(timeAxis(0), { span: 60_000, labels: ["1 min ago", "now"] });
  assert.deepEqual(timeAxis(7 * 3_600_000), { span: 9 * 3_600_000, labels: ["9 h ago", "6 h ago", "3 h ago", "now"] });
  assert.equal(timeAxis(2000 * 86_400_000).labels[0], "6 y ago");
});
