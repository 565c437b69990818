import assert from "node:assert/strict";
import { test } from "node:test";

import type { Job, Pod } from "../../src/data/objects.ts";
import type { StatusReport } from "../../src/data/status.ts";
import { Store, type Resource, type Tables } from "../../src/data/store.ts";
import { filterWorkloads, type Filter } from "../../src/model/filter.ts";
import { StatusIndex } from "../../src/model/findings.ts";
import { replicatedHealth } from "../../src/model/health.ts";
import { roleOf } from "../../src/model/pod.ts";
import { idOf, workloadsOf } from "../../src/model/workload.ts";

const CREATED = "2026-01-01T00:00:00Z";
const NOW = Date.parse("2026-01-01T01:00:00Z");
const READY = { conditions: [{ type: "Ready", status: "True" }] };
const CRASHING = { containerStatuses: [{ name: "main", state: { waiting: { reason: "CrashLoopBackOff" } } }] };

/** Builds an object whose uid is its name. */
function object(name: string, owner?: string) {
  const reference = { apiVersion: "postgresql.cnpg.io/v1", kind: "Cluster", controller: true };
  const ownerReferences = owner === undefined ? [] : [{ ...reference, name: owner, uid: owner }];
  return { metadata: { name, namespace: "shop", uid: name, creationTimestamp: CREATED, ownerReferences } };
}

function pod(name: string, owner: string | undefined, status: Pod["status"]): Pod {
  const volumes = [{ name: "data", persistentVolumeClaim: { claimName: `data-${name}` } }];
  return { ...object(name, owner), spec: { nodeName: `node-of-${name}`, volumes }, status };
}

type Objects = { [R in Resource]?: Tables[R][] };

/** Builds a report in which `object` is broken, and affects some workloads. */
function broken(object: string, ...workloads: string[]): Partial<StatusReport> {
  const affects = workloads.map((workload) => ({ namespace: "shop", object: workload }));
  return { findings: [{ category: "broken", namespace: "shop", object, message: "fails", command: "", affects }] };
}

function build(objects: Objects, report: Partial<StatusReport> = {}) {
  const store = new Store(() => undefined);
  for (const [resource, items] of Object.entries(objects)) store.replace(resource as Resource, items);
  const status = new StatusIndex({ workloadsWithData: 0, backedUp: 0, data: [], findings: [], starting: [], ...report });
  return workloadsOf(store, NOW, status);
}

function rows(objects: Objects, report: Partial<StatusReport> = {}, filter: Filter = {}): string[] {
  return filterWorkloads(build(objects, report), filter).map((each) => `${idOf(each)} ${each.health.label} ${each.pods.length}`);
}

test("the broken one of 31 sets is first without an alert, and filters select sets", () => {
  const names = Array.from({ length: 31 }, (_, index) => `db${index}`);
  const objects = {
    statefulsets: names.map((name) => object(name)),
    pods: names.map((name) => pod(`${name}-0`, name, name === "db30" ? CRASHING : READY)),
  };
  const report = broken("statefulset/db30");
  const first = "statefulset/db30 Down 1";
  assert.deepEqual(rows(objects, report).slice(0, 4), [first, ...[0, 1, 2].map((index) => `statefulset/db${index} Healthy 1`)]);
  assert.deepEqual(rows(objects, report, { status: "problems" }), [first]);
  assert.deepEqual(rows(objects, report, { q: " SHOP  node-of-db3", status: "healthy" }), ["statefulset/db3 Healthy 1"]);
  assert.deepEqual(rows(objects, report, { kind: "Job" }), []);
});

test("every pod belongs to one workload", () => {
  const pods = [pod("pg-1", "pg", READY), pod("pg-2", "pg", READY), pod("web-a-1", "web-a", READY), pod("x", undefined, READY)];
  const deployments = [{ ...object("web"), status: { updatedReplicas: 1 } }];
  assert.deepEqual(rows({ pods, deployments, replicasets: [object("web-a", "web")] }),
    ["cluster.postgresql.cnpg.io/pg Healthy 2", "deployment/web Healthy 1", "pod/x Healthy 1"]);
});

test("the finding and the alert of a PVC or a Service mark only the workloads that it affects", () => {
  for (const [kind, name] of [["PersistentVolumeClaim", "data-b"], ["Service", "front"]] as const) {
    const alerts = [{ ...object("alert"), spec: { subject: { kind, name } }, status: { state: "Firing" } }];
    const objects = { pods: [pod("a", undefined, READY), pod("b", undefined, READY)], alerts };
    const report = broken(`${kind.toLowerCase()}/${name}`, "pod/b");
    assert.deepEqual(rows(objects, report), ["pod/b Degraded 1", "pod/a Healthy 1"]);
    assert.deepEqual(build(objects, report).map((each) => each.alerts.length), [0, 1]);
    assert.deepEqual(rows(objects), ["pod/a Healthy 1", "pod/b Healthy 1"], "an alert outlasts its problem");
  }
});

test("a CronJob has a problem only while it has a finding", () => {
  const after = (report: Partial<StatusReport>, ...results: string[]) => rows({
    cronjobs: [object("dump")],
    jobs: results.map((type, index): Job =>
      ({ ...object(`dump-${index}`, "dump"), status: { conditions: [{ type, status: "True" }] } })),
  }, report);
  assert.deepEqual(after(broken("cronjob/dump"), "Complete", "Failed", "none"), ["cronjob/dump Failing 0"]);
  assert.deepEqual(after({}, "Failed", "Complete"), ["cronjob/dump Scheduled 0"]);
  assert.deepEqual(after({}, "Complete", "none"), ["cronjob/dump Running 0"]);
});

test("only the server calls a workload starting or healthy", () => {
  const objects = { statefulsets: [object("db")], pods: [pod("db-0", "db", {})] };
  assert.deepEqual(rows(objects, { starting: [{ namespace: "shop", object: "statefulset/db" }] }), ["statefulset/db Starting 1"]);
  assert.deepEqual(rows(objects), ["statefulset/db Not ready 1"]);
  assert.equal(replicatedHealth({ pods: [pod("db-0", "db", READY)], wanted: 1 }, undefined).label, "Ready");
  assert.equal(replicatedHealth({ pods: [], wanted: 0 }, undefined).label, "Scaled to 0");
});

test("a broken workload is red if it is down and amber if it serves", () => {
  const stateWith = (...pods: Pod[]) => replicatedHealth({ pods, wanted: 2 }, { problem: "fails", isStarting: false }).state;
  assert.equal(stateWith(), "failed");
  assert.equal(stateWith(pod("a", "db", CRASHING)), "failed");
  assert.equal(stateWith(pod("a", "db", CRASHING), pod("b", "db", READY)), "warning");
});

test("roles come from the labels of common operators", () => {
  const cases: [Record<string, string>, string | undefined][] = [
    [{ "spilo-role": "master" }, "master"], [{ role: "standby_leader" }, "standby_leader"], [{ "redis-role": "slave" }, "slave"],
    [{ role: "replica", "cnpg.io/instanceRole": "primary" }, "primary"], [{ isMaster: "true" }, "master"],
    [{ role: "db", "mysql.oracle.com/cluster-role": "SECONDARY" }, "secondary"], [{ "cnpg.io/podRole": "instance" }, undefined],
  ];
  for (const [labels, role] of cases) assert.equal(roleOf({ metadata: { name: "a", labels } })?.name, role);
});
