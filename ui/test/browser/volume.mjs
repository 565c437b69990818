/**
 * Tests a volume's page by keyboard: `node volume.mjs ADDRESS`. Requires volume.yaml, a repository, and a user who may
 * edit only the namespaces `default` and `look`.
 */

import assert from "node:assert/strict";

import {
  button, confirmRestore, create, isAccessible, press, runScenario, section, send, settled, startTask, succeeds,
} from "./browser.mjs";
import { fitsEveryScreen, inPods, recovery, runs, type } from "./recovery.mjs";

function inReplicas(page, script, namespace = "default") {
  return inPods(page, namespace, ["db-0", "db-1"], script);
}

async function expectRows(page, row) {
  await page.locator(".facts").getByText("Healthy").waitFor();
  assert.deepEqual(await inReplicas(page, "cat /data/row"), [row, row]);
}

function copies(page, prefix) {
  return recovery(page, `Restore ${prefix}`);
}

async function makesCopies(page) {
  await press(section(page, "Workloads").getByRole("link", { name: "db" }));
  await press(page.getByRole("link", { name: "Volume data-db-1" }));
  const backUp = ["Back up now", "Back up"];
  const steps = [["first", ...backUp], ["second", ...backUp], ["third", "Snapshot", "Take snapshot"]];
  for (const [row, opener, verb] of steps) {
    await inReplicas(page, `echo ${row} > /data/row`);
    await press(button(page, opener));
    await succeeds(await startTask(page, verb));
  }
  await page.getByRole("img", { name: "Snapshot: 1, Backup: 2" }).waitFor();
  await inReplicas(page, "echo fourth > /data/row");
}

async function cancellingChangesNothing(page) {
  await press(copies(page, "backup").last());
  await page.getByRole("dialog").getByText(/pvc\/data-db-0: .*pvc\/data-db-1: /s).waitFor();
  await isAccessible(page);
  await page.keyboard.press("Escape");
  await copies(page, "backup").last().and(page.locator(":focus")).waitFor();
  assert.deepEqual((await send(page, "GET", "/apis/stead.dev/v1/namespaces/default/restores")).items, []);
  await expectRows(page, "fourth");
}

async function restoresAnOlderBackupAcrossAReload(page) {
  await inReplicas(page, "touch /hold");
  await press(copies(page, "backup").last());
  const task = await confirmRestore(page);
  await page.reload();
  await page.locator("[aria-current=step]", { hasText: "Stop pods" }).waitFor();
  await isAccessible(page);
  await inReplicas(page, "rm /hold");
  await succeeds(task);
  await expectRows(page, "first");
}

async function undoesAndRollsBack(page) {
  for (const [role, row] of [["volume", "fourth"], ["snapshot", "third"]]) {
    await press(copies(page, role));
    await succeeds(await confirmRestore(page));
    await expectRows(page, row);
  }
  await isAccessible(page);
}

async function snapshotOfOneReplicaIsAHazard(page) {
  await create(page, "/apis/snapshot.storage.k8s.io/v1/namespaces/default/volumesnapshots", {
    metadata: { name: "single" }, spec: { source: { persistentVolumeClaimName: "data-db-1" } },
  });
  await section(page, "Recovery").getByRole("row", { name: /single.*It has only pvc\/data-db-1/ }).waitFor();
  await press(copies(page, "snapshot single"));
  const dialog = page.getByRole("dialog");
  assert.equal(await dialog.getByRole("checkbox", { name: /--accept PartialGroup/ }).isChecked(), false);
  assert.ok(await button(dialog, "Restore").isDisabled());
  await page.keyboard.press("Escape");
}

async function copiesOnlyIntoAPermittedNamespace(page) {
  await press(copies(page, "backup").first());
  const dialog = page.getByRole("dialog");
  await press(dialog.getByRole("combobox"), "End");
  await dialog.getByRole("status").filter({ hasText: /The dry run failed.*jane/ }).waitFor();
  await type(dialog.getByRole("textbox"), "look");
  await succeeds(await startTask(page, "Restore"));
  await expectRows(page, "third");
  await press(section(page, "Activity").getByRole("link", { name: "look" }));
  await settled(page, "db-1");
  assert.deepEqual(await inReplicas(page, "cat /data/row", "look"), ["second", "second"]);
  await isAccessible(page);
}

async function searchesTheLogsOfEarlierPods(page, address) {
  await page.goto(new URL("/#/default/db-0?tab=log", address).href);
  await type(page.getByRole("searchbox", { name: "Search the log" }), "row f");
  await page.getByText("0 matching lines").waitFor();
  await press(page.getByRole("combobox", { name: "Period" }), "End");
  await page.getByRole("log").filter({ hasText: /row first\s+started with row fourth/ }).waitFor();
  await isAccessible(page);
}

/** Starts a Deployment on the node that node.mjs does not drain. It mounts the PVC `archive` read-only. */
async function deploy(page, name, claims) {
  const volumeMounts = claims.map((claim) => ({ name: claim, mountPath: `/${claim}`, readOnly: claim === "archive" }));
  const spec = {
    nodeSelector: { "kubernetes.io/hostname": "a" }, terminationGracePeriodSeconds: 0,
    containers: [{ name, image: "busybox", command: ["sleep", "1000000"], volumeMounts }],
    volumes: claims.map((claim) => ({ name: claim, persistentVolumeClaim: { claimName: claim } })),
  };
  await create(page, "/apis/apps/v1/namespaces/default/deployments", {
    metadata: { name },
    spec: { selector: { matchLabels: { app: name } }, template: { metadata: { labels: { app: name } }, spec } },
  });
  await runs(page, `rollout status deploy/${name}`);
}

async function restoresAReadOnlyVolumeAlone(page, address) {
  for (const name of ["archive", "cache", "files", "own"]) {
    await create(page, "/api/v1/namespaces/default/persistentvolumeclaims", {
      metadata: { name }, spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "10Mi" } } },
    });
  }
  await deploy(page, "site", ["files", "archive", "cache"]);
  await runs(page, "volume snapshot deploy/site --name site");
  await page.goto(new URL("/#/default/pvc/archive", address).href);
  await page.getByText("Used by").waitFor();
  await press(copies(page, "snapshot site"));
  await succeeds(await confirmRestore(page));
  const { items } = await send(page, "GET", "/apis/stead.dev/v1/namespaces/default/restores");
  const restored = items.flatMap(({ status }) => status?.volumes ?? []).map(({ claim }) => claim);
  assert.deepEqual([...new Set(restored.filter((claim) => !claim.startsWith("data-db")))], ["archive"]);
  await runs(page, "rollout status deploy/site");
}

async function hazardNeedsItsOwnChoice(page, address) {
  await deploy(page, "other", ["files", "own"]);
  await runs(page, "volume snapshot deploy/other --name shared");
  await page.goto(new URL("/#/default/pvc/own", address).href);
  await page.getByRole("heading", { name: "own", exact: true }).waitFor();
  await page.getByText("Used by").waitFor();
  await press(copies(page, "snapshot shared"));
  const dialog = page.getByRole("dialog");
  const choice = dialog.getByRole("checkbox", { name: /--accept OtherWorkload/ });
  assert.equal(await choice.isChecked(), false);
  assert.ok(await button(dialog, "Restore").isDisabled());
  await isAccessible(page);
  await press(choice, "Space");
  await press(dialog.getByRole("checkbox", { name: /Replace the current data/ }), "Space");
  await succeeds(await startTask(page, "Restore"));
  await runs(page, "rollout status deploy/site");
  await runs(page, "rollout status deploy/other");
}

async function nodesAreForbidden(page, address) {
  await page.goto(new URL("/#/?node=a", address).href);
  await page.getByText("nodes is forbidden").waitFor();
  assert.match((await create(page, "/stead/run", { arguments: ["drain", "a"] })).stderr, /Forbidden/);
}

await runScenario([
  makesCopies, cancellingChangesNothing, restoresAnOlderBackupAcrossAReload, undoesAndRollsBack, snapshotOfOneReplicaIsAHazard,
  fitsEveryScreen, copiesOnlyIntoAPermittedNamespace, searchesTheLogsOfEarlierPods, restoresAReadOnlyVolumeAlone,
  hazardNeedsItsOwnChoice, nodesAreForbidden,
]);
