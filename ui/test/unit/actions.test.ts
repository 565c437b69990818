import assert from "node:assert/strict";
import { test } from "node:test";

import type { Claim, StatefulSet } from "../../src/data/objects.ts";
import { restore, scaleSet, snapshot, undoWithData } from "../../src/model/actions.ts";
import { choicesOf } from "../../src/model/hazards.ts";

const SET: StatefulSet = {
  metadata: { name: "db", namespace: "shop" },
  spec: { replicas: 3, volumeClaimTemplates: [{ metadata: { name: "data" } }] },
};

test("scale-down lists the deleted pods and keeps volumes", () => {
  const action = scaleSet(SET);
  const values = { replicas: "1" };
  assert.deepEqual(action.args(values), ["scale", "sts/db", "--replicas=1", "-n", "shop"]);
  assert.deepEqual(action.notes(values),
    ["db-2, db-1 will be deleted, highest ordinal first.", "Their volumes are retained and reused on scale-up."]);
  assert.equal(action.dataLoss(values), undefined);
  assert.deepEqual(action.notes({ replicas: "5" }), []);
});

test("scale-down warns of data loss if it deletes PVCs", () => {
  const spec = { ...SET.spec, persistentVolumeClaimRetentionPolicy: { whenScaled: "Delete" } };
  const action = scaleSet({ ...SET, spec });
  assert.match(action.dataLoss({ replicas: "2" }) ?? "", /^Delete 1 volume with all data: data-db-2\./);
  assert.equal(action.dataLoss({ replicas: "3" }), undefined);
});

test("restore picks an unused PVC name and quotes YAML values", () => {
  const claim: Claim = { metadata: { name: "data-db-0", namespace: "shop" }, status: { capacity: { storage: "1Gi" } } };
  const taken = new Map([claim, { metadata: { name: "data-db-0-restored" } }].map((each) => [each.metadata.name, each]));
  const action = restore(claim, [{ metadata: { name: "123" } }], taken);
  assert.equal(action.fields[1]?.value, "data-db-0-restored-2");
  const manifest = action.stdin?.({ snapshot: "123", claim: "a\nkind: Secret" }) ?? "";
  assert.match(manifest, /name: "a\\nkind: Secret"/);
  assert.match(manifest, /name: "123"/);
  assert.match(manifest, /storage: "1Gi"/);
});

test("a snapshot is named after its claim and the time", () => {
  const action = snapshot("data-db-0", "shop", new Date("2026-01-02T03:04:05Z"));
  assert.equal(action.fields[0]?.value, "data-db-0-20260102-030405");
});

test("an undo with data needs no input, and accepts no hazard", () => {
  const action = undoWithData("StatefulSet", SET);
  assert.deepEqual(action.fields, []);
  assert.deepEqual(action.args({}), ["rollout", "undo", "sts/db", "--with-data", "-n", "shop"]);
});

test("each choice of a hazard is offered once, with its arguments", () => {
  const output = String.raw`error: nothing was changed: add a copy
  add --include sts/db --include sts/cache  # restores that data too
  add '--name=it'\''s one'  # keeps it`;
  const choices = choicesOf(output);
  assert.deepEqual(choices.map(({ args, result }) => [args, result]), [
    [["--include", "sts/db", "--include", "sts/cache"], "restores that data too"], [["--name=it's one"], "keeps it"],
  ]);
  assert.deepEqual(choicesOf(output, choices), choices);
});
