import assert from "node:assert/strict";
import { test } from "node:test";

import type { Pod, StatefulSet } from "../../src/data/objects.ts";
import { Store, type Change } from "../../src/data/store.ts";
import { Timeline } from "../../src/model/timeline.ts";

const SET: StatefulSet = {
  metadata: { name: "db", uid: "set" }, spec: { serviceName: "db", volumeClaimTemplates: [{ metadata: { name: "data" } }] },
};

function pod(name: string, uid: string, ready: boolean, owner = "set"): Pod {
  const conditions = [{ type: "Ready", status: ready ? "True" : "False", lastTransitionTime: "2026-01-01T00:00:00Z" }];
  const ownerReferences = [{ kind: "StatefulSet", name: "db", uid: owner, controller: true }];
  return {
    metadata: { name, uid, ownerReferences, resourceVersion: `${uid}-${ready}` },
    spec: { nodeName: "a" }, status: { phase: "Running", conditions },
  };
}

/** Returns a store whose frames the test triggers manually. */
function store(): { store: Store; frame: () => number } {
  let flush: (() => void) | undefined;
  let frames = 0;
  const instance = new Store((next) => {
    flush = next;
  });
  instance.onFrame(() => {
    frames += 1;
  });
  const frame = () => {
    const next = flush;
    flush = undefined;
    next?.();
    return frames;
  };
  return { store: instance, frame };
}

test("a thousand changes invalidate their StatefulSet in one frame", () => {
  const { store: it, frame } = store();
  it.replace("statefulsets", [SET]);
  frame();
  const before = it.version("set");
  for (let ordinal = 0; ordinal < 1000; ordinal += 1) it.apply("pods", pod(`db-${ordinal}`, String(ordinal), true), false);
  assert.equal(frame(), 2);
  assert.ok(it.version("set") > before);
  assert.equal(it.owned("set").size, 1000);
});

test("only its own PVCs and Service invalidate a StatefulSet", () => {
  const { store: it } = store();
  it.replace("statefulsets", [SET]);
  const concerns = (change: () => void) => {
    const before = it.version("set");
    change();
    return it.version("set") > before;
  };
  assert.ok(concerns(() => it.apply("persistentvolumeclaims", { metadata: { name: "data-db-7" } }, false)));
  assert.ok(!concerns(() => it.apply("persistentvolumeclaims", { metadata: { name: "data-dbx-7" } }, false)));
  assert.ok(concerns(() => it.apply("services", { metadata: { name: "db" } }, false)));
  assert.ok(!concerns(() => it.apply("services", { metadata: { name: "web" } }, false)));
});

test("a relist removes deleted pods and reindexes changed owners", () => {
  const { store: it } = store();
  it.replace("pods", [pod("db-0", "a", true), pod("db-1", "b", true)]);
  it.replace("pods", [pod("db-1", "c", true, "other")]);
  assert.deepEqual([...it.owned("set").keys()], []);
  assert.deepEqual([...it.owned("other").keys()], ["db-1"]);
});

test("the timeline records pod transitions and announces only live ones", () => {
  const { store: it } = store();
  const timeline = new Timeline();
  const announced: string[] = [];
  let now = Date.parse("2026-01-02T00:00:00Z");
  it.onChange((change: Change) => {
    now += 1000;
    const entry = timeline.record(change, now);
    if (entry) announced.push(`${entry.name} ${entry.text}`);
  });
  it.replace("pods", [pod("db-0", "a", true)]);
  it.apply("pods", pod("db-0", "a", false), false);
  it.apply("pods", pod("db-0", "a", false), true);
  it.apply("pods", pod("db-0", "b", false), false);
  it.apply("pods", pod("db-0", "b", true), false);
  const expected = ["db-0 is no longer Ready", "db-0 is deleted", "db-0 is created", "db-0 is Ready"];
  assert.deepEqual(announced, expected);
  assert.deepEqual(timeline.all().map((entry) => `${entry.name} ${entry.text}`), [...expected.reverse(), "db-0 became Ready"]);
});
