import assert from "node:assert/strict";
import { test } from "node:test";

import type { Restore } from "../../src/data/objects.ts";
import type { Permissions } from "../../src/data/permissions.ts";
import type { RestorePoint } from "../../src/data/recovery.ts";
import type { Action, Values } from "../../src/model/actions.ts";
import { restoreNewest, restorePoint, restoreToTime } from "../../src/model/data-actions.ts";
import { momentsOf, timeAxis } from "../../src/model/moments.ts";
import { lastRestore } from "../../src/model/restore.ts";

const day = (number: number) => `2026-01-0${number}T00:00:00Z`;
const named = (name: string, more = {}) => ({ metadata: { name, namespace: "shop", uid: name, ...more } });
const SET = { namespace: "shop", workload: "sts/db", claims: ["data-db-0", "data-db-1"] };
const ALL: Permissions = new Set(["runCommands", "createBranches"]);

function point(kind: RestorePoint["kind"], name: string, number: number, more = {}): RestorePoint {
  return { kind, name, time: day(number), copies: {}, isDefault: false, isUsable: true, isBeforeUpdate: false, ...more };
}

function command(action: Action, values: Values = {}): string {
  return action.args({ ...Object.fromEntries(action.fields.map(({ name, value }) => [name, value])), ...values }).join(" ");
}

function modes({ fields }: Action): string[] | undefined {
  return fields.find(({ name }) => name === "mode")?.choices?.map(({ value }) => value);
}

test("each way to use a copy is one command", () => {
  const action = restorePoint(SET, point("Snapshot", "noon", 2), false, ALL);
  assert.deepEqual(modes(action)?.map((mode) => command(action, { mode, path: "/data/a" })), [
    "restore sts/db --from=noon -n shop", "restore sts/db --from=noon --path=/data/a -n shop",
    `branch create shop-branch --from=sts/db --at=${day(2)} -n shop`,
    "restore sts/db --from=noon --to-namespace=shop-copy -n shop",
  ]);
  assert.equal(command(restoreToTime(SET, new Date(day(3)), ALL)), `restore sts/db --at=${day(3)} -n shop`);
  assert.equal(command(restoreToTime(SET, new Date(), ALL), { time: "" }), "restore sts/db --at= -n shop");
  assert.equal(command(restoreNewest(SET)), "restore sts/db -n shop");
});

test("a branch is offered only for a copy that its time selects", () => {
  for (const other of [point("Volume", "pv", 2), point("Backup", "5d0c", 2, { note: "it was made by another cluster" })]) {
    assert.deepEqual(modes(restorePoint(SET, other, false, ALL)), ["inPlace", "path", "copy"]);
  }
  assert.deepEqual(modes(restorePoint(SET, point("Backup", "5d0c", 2), true, ALL)), ["inPlace", "copy"]);
  assert.deepEqual(modes(restorePoint(SET, point("Standby", "standby", 2), false, ALL)), ["inPlace"]);
});

test("a copy into the same namespace needs the confirmation of a restore in place", () => {
  const { dataLoss } = restoreNewest(SET);
  assert.equal(dataLoss({ mode: "copy", copy: "look" }), undefined);
  assert.ok(dataLoss({ mode: "copy", copy: "shop" }));
});

test("updates and restores go between the copies, which keep their order", () => {
  // The backup is the oldest copy, but a wrong clock has dated it ahead.
  const items = [point("Snapshot", "new", 5), point("Snapshot", "old", 2), point("Backup", "5d0c", 9)];
  const restores = ["second", "first"].map((name) => ({ name, time: day(6), source: "snapshot old", canUndo: true }));
  const timeline = ["rollout started: image: a -> b", "scaled from 1 to 2"]
    .map((what) => ({ time: day(3), kind: "StatefulSet", name: "db", what, user: "jane" }));
  assert.deepEqual(momentsOf({ items, restores }, timeline).map(({ name }) => name),
    ["second", "first", "new", "by jane", "old", "5d0c"]);
});

test("dry runs, rehearsals, branches, other sets and old results are not shown as restores", () => {
  const specs = [{ dryRun: true }, { rehearsal: {} }, { branch: "staging" }, { only: ["sts/db2"] }, {}];
  const restores = specs.map((spec, index): Restore => ({
    ...named(`r${index}`, { creationTimestamp: day(1) }), spec: { only: ["sts/db"], ...spec }, status: { phase: "Completed" },
  }));
  assert.equal(lastRestore(SET, restores, Date.parse(day(1)))?.metadata.name, "r4");
  assert.equal(lastRestore(SET, restores, Date.parse(day(3))), undefined);
  const rollback = { ...named("rollback"), status: { phase: "Staging", volumes: [{ claim: "data-db-1" }] } };
  assert.equal(lastRestore(SET, [...restores, rollback], Date.parse(day(1))), rollback);
});

test("the time axis has round labels and includes the oldest copy", () => {
  assert.deepEqual(timeAxis(0), { span: 60_000, labels: ["1 min ago", "now"] });
  assert.deepEqual(timeAxis(7 * 3_600_000), { span: 9 * 3_600_000, labels: ["9 h ago", "6 h ago", "3 h ago", "now"] });
  assert.equal(timeAxis(2000 * 86_400_000).labels[0], "6 y ago");
});
