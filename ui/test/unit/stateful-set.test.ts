import assert from "node:assert/strict";
import { test } from "node:test";

import type { Claim, Pod, StatefulSet } from "../../src/data/objects.ts";
import { build, summary, progressText, desiredOrdinals } from "../../src/model/stateful-set.ts";

const NOW = Date.parse("2026-01-01T00:10:00Z");

type Spec = NonNullable<StatefulSet["spec"]>;

function set(spec: Spec, annotations: Record<string, string> = {}): StatefulSet {
  const volumeClaimTemplates = [{ metadata: { name: "data" } }];
  const status = { currentRevision: "db-old", updateRevision: "db-new" };
  return { metadata: { name: "db", uid: "1", annotations }, spec: { volumeClaimTemplates, ...spec }, status };
}

/** Builds a pod from a state and a revision, such as `ready new` or `terminating old`. */
function pod(name: string, args: string): [string, Pod] {
  const [state, revision] = args.split(" ");
  const lastTransitionTime = "2026-01-01T00:09:50Z";
  const conditions = [{ type: "Ready", status: state === "ready" ? "True" : "False", lastTransitionTime }];
  const labels = { "controller-revision-hash": `db-${revision}` };
  const deletionTimestamp = "2026-01-01T00:00:00Z";
  const metadata = { name, labels, ...(state === "terminating" && { deletionTimestamp }) };
  return [name, { metadata, spec: { nodeName: "a" }, status: { phase: "Running", conditions } }];
}

/** Returns each replica's pending step, highest ordinal first. */
function pending(of: StatefulSet, pods: Record<string, string>, claims: string[] = []): string[] {
  const bound = claims.map((name): [string, Claim] => [name, { metadata: { name }, status: { phase: "Bound" } }]);
  const model = build(of, new Map(Object.entries(pods).map(([name, args]) => pod(name, args))), new Map(bound), NOW);
  return model.replicas.map((replica) => `${replica.ordinal}: ${progressText(replica)}`).reverse();
}

test("replicas are created in ascending ordinal order", () => {
  assert.deepEqual(pending(set({ replicas: 3 }), {}), ["2: starts after db-1", "1: starts after db-0", "0: starts next"]);
  const one = { "db-0": "starting new" };
  assert.deepEqual(pending(set({ replicas: 3 }), one), ["2: starts after db-1", "1: starts after db-0", "0: "]);
  const parallel = set({ replicas: 2, podManagementPolicy: "Parallel" });
  assert.deepEqual(pending(parallel, {}), ["1: starts next", "0: starts next"]);
});

test("a rollout starts at the highest ordinal", () => {
  const all = { "db-0": "ready old", "db-1": "ready old", "db-2": "ready old" };
  const rolls = set({ replicas: 3 });
  assert.deepEqual(pending(rolls, all), ["2: replaced next", "1: replaced after db-2", "0: replaced after db-1"]);
  const terminating = { ...all, "db-2": "terminating old" };
  assert.deepEqual(pending(rolls, terminating), ["2: being replaced", "1: replaced after db-2", "0: replaced after db-1"]);
  const second = { ...all, "db-2": "ready new" };
  assert.deepEqual(pending(rolls, second), ["2: ", "1: replaced next", "0: replaced after db-1"]);
  const starting = { ...all, "db-2": "starting new" };
  assert.deepEqual(pending(rolls, starting), ["2: ", "1: replaced after db-2", "0: replaced after db-1"]);
});

test("a rollout waits for minReadySeconds", () => {
  const pods = { "db-0": "ready old", "db-1": "ready old", "db-2": "ready new" };
  assert.deepEqual(pending(set({ replicas: 3, minReadySeconds: 5 }), pods)[1], "1: replaced next");
  assert.deepEqual(pending(set({ replicas: 3, minReadySeconds: 30 }), pods)[1], "1: replaced after db-2");
});

test("a blocked rollout shows the reason", () => {
  const all = { "db-0": "ready old", "db-1": "ready old" };
  const partition = set({ replicas: 2, updateStrategy: { rollingUpdate: { partition: 1 } } });
  assert.deepEqual(pending(partition, all), ["1: replaced next", "0: not updated: partition 1"]);
  const paused = set({ replicas: 1 }, { "stead.dev/paused": "true" });
  assert.deepEqual(pending(paused, { "db-0": "ready old" }), ["0: not updated: paused"]);
  const manual = set({ replicas: 1, updateStrategy: { type: "OnDelete" } });
  assert.deepEqual(pending(manual, { "db-0": "ready old" }), ["0: not updated: OnDelete"]);
});

test("scale-down starts at the highest ordinal and waits for unhealthy replicas", () => {
  const three = { "db-0": "ready new", "db-1": "ready new", "db-2": "ready new" };
  assert.deepEqual(pending(set({ replicas: 1 }), three), ["2: removed next", "1: removed after db-2", "0: "]);
  const unhealthy = { ...three, "db-0": "starting new" };
  assert.deepEqual(pending(set({ replicas: 1 }), unhealthy), ["2: removed after db-0", "1: removed after db-2", "0: "]);
});

test("ordinals begin at ordinals.start and skip reserved ones", () => {
  assert.deepEqual(desiredOrdinals(set({ replicas: 3, ordinals: { start: 5 } })), [5, 6, 7]);
  assert.deepEqual(desiredOrdinals(set({ replicas: 3 }, { "stead.dev/reserve-ordinals": "1, 3-4" })), [0, 2, 5]);
  assert.deepEqual(desiredOrdinals(set({ replicas: 2 }, { "stead.dev/reserve-ordinals": "nonsense" })), [0, 1]);
});

test("retained PVCs exclude those of other StatefulSets", () => {
  const claims = ["data-db-0", "data-db-1", "data-db-10", "data-dbx-3", "data-db-2x"];
  const all = new Map(claims.map((name): [string, Claim] => [name, { metadata: { name }, status: { phase: "Bound" } }]));
  const model = build(set({ replicas: 1 }), new Map([pod("db-0", "ready new")]), all, NOW);
  assert.deepEqual(model.retained.map((pvc) => pvc.claim), ["data-db-1", "data-db-10"]);
  assert.deepEqual(model.replicas[0]?.pvcs.map((pvc) => [pvc.claim, pvc.phase]), [["data-db-0", "Bound"]]);
});

test("the summary counts ready, updated and condemned replicas", () => {
  const pods = new Map([pod("db-0", "ready old"), pod("db-1", "ready new"), pod("db-2", "terminating new")]);
  assert.equal(summary(build(set({ replicas: 2 }), pods, new Map(), NOW)), "2 of 2 ready, 1 of 2 updated, 1 to be removed");
});
