import assert from "node:assert/strict";
import { test } from "node:test";

import type { ContainerStatus, Pod } from "../../src/data/objects.ts";
import { historyTarget, lineFilter } from "../../src/model/log.ts";
import { blockingContainer, containersOf } from "../../src/model/pod.ts";

test("a search is literal, and finds text across chunks and colours", () => {
  const chunks = ["axb\nA.", "B\na\u001b[3", "1m.b\nlast a.b", undefined];
  assert.deepEqual(chunks.map(lineFilter("a.b")), [[], ["A.B\n"], ["a.b\n"], ["last a.b"]]);
});

test("without a search, an unfinished line is shown at once", () => {
  assert.deepEqual(lineFilter("")("a\n\nb"), ["a\n", "\n", "b"]);
});

test("a log opens on the container that fails or that the others wait for", () => {
  const running = { ready: true, state: { running: {} } };
  const done = { ready: true, state: { terminated: { exitCode: 0 } } };
  const waiting = { state: { waiting: { reason: "PodInitializing" } } };
  const crashing = { state: { waiting: { reason: "CrashLoopBackOff" } } };
  const lastState = { terminated: { exitCode: 1, finishedAt: "2026-01-01T00:00:00Z" } };
  type State = Omit<ContainerStatus, "name">;
  const cases: [init: State, main: State, sidecar: State, hasProblem: boolean, expected: string | undefined][] = [
    [done, running, running, false, undefined],
    [crashing, waiting, waiting, true, "init"],
    [{ state: { running: {} } }, waiting, waiting, false, "init"],
    [crashing, running, running, true, "init"],
    [{ ...done, lastState }, running, crashing, true, "sidecar"],
    [done, running, { ...running, lastState }, true, "sidecar"],
    [done, running, { ...running, lastState }, false, undefined],
  ];
  for (const [init, main, sidecar, hasProblem, expected] of cases) {
    const status = {
      initContainerStatuses: [{ name: "init", ...init }],
      containerStatuses: [{ name: "main", ...main }, { name: "sidecar", ...sidecar }],
    };
    assert.equal(blockingContainer([{ metadata: { name: "db" }, status }], hasProblem), expected, JSON.stringify(status));
  }
});

test("the default container is that of the commands", () => {
  const spec = { initContainers: [{ name: "init" }], containers: [{ name: "proxy" }, { name: "db" }] };
  const annotations = { "kubectl.kubernetes.io/default-container": "db" };
  assert.deepEqual(containersOf({ spec }), ["proxy", "db", "init"]);
  assert.deepEqual(containersOf({ metadata: { name: "db", annotations }, spec }), ["db", "proxy", "init"]);
});

test("the history of a pod with a generated name is that of its workload", () => {
  const labels = { "pod-template-hash": "5d0c" };
  const ownedBy = (kind: string, name: string): Pod =>
    ({ metadata: { name: "pod", labels, ownerReferences: [{ kind, name, uid: "", controller: true }] } });
  const pods = [ownedBy("ReplicaSet", "web-5d0c"), ownedBy("DaemonSet", "agent"), ownedBy("StatefulSet", "db")];
  assert.deepEqual(pods.map(historyTarget), ["deployment/web", "daemonset/agent", "pod"]);
});
