/**
 * Tests a volume's page by keyboard: `node volume.mjs ADDRESS`. Requires volume.yaml, a repository, and a user who may
 * edit only the namespaces `default` and `look`.
 */

import assert from "node:assert/strict";

import {
  button, confirmRestore, create, isAccessible, press, runScenario, section, send, settled, startTask, succeeds,
} from "./browser.mjs";

/** Runs a shell command in both replicas, and returns the outputs. */
function inReplicas(page, script, namespace = "default") {
  const query = new URLSearchParams([["stdout", "true"], ...["sh", "-c", script].map((word) => ["command", word])]);
  return Promise.all(["db-0", "db-1"].map((pod) => page.evaluate((path) => new Promise((resolve) => {
    const socket = new WebSocket(`ws://${location.host}${path}`, "v4.channel.k8s.io");
    const frames = [];
    socket.binaryType = "arraybuffer";
    socket.onmessage = ({ data }) => frames.push(new TextDecoder().decode(data));
    socket.onclose = () => resolve(frames.flatMap((frame) => (frame[0] === "\x01" ? frame.slice(1) : [])).join("").trim());
  }), `/api/v1/namespaces/${namespace}/pods/${pod}/exec?${query}`)));
}

async function expectRows(page, row) {
  await page.locator(".facts").getByText("Healthy").waitFor();
  assert.deepEqual(await inReplicas(page, "cat /data/row"), [row, row]);
}

function copies(page, prefix) {
  return button(section(page, "Copies"), new RegExp(`^Restore ${prefix}`));
}

async function type(field, text) {
  await press(field, "Control+A");
  await field.page().keyboard.type(text);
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
  await page.getByRole("img", { name: "Live: 1, Snapshot: 1, Backup: 2" }).waitFor();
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
  for (const [role, row] of [["trash", "fourth"], ["snapshot", "third"]]) {
    await press(copies(page, role));
    await succeeds(await confirmRestore(page));
    await expectRows(page, row);
  }
  await isAccessible(page);
}

async function snapshotOfOneReplicaIsOnlyCopied(page) {
  await create(page, "/apis/snapshot.storage.k8s.io/v1/namespaces/default/volumesnapshots", {
    metadata: { name: "single" }, spec: { source: { persistentVolumeClaimName: "data-db-1" } },
  });
  await press(copies(page, "snapshot single"));
  const dialog = page.getByRole("dialog");
  await dialog.getByText("this creates PVC default/data-db-1-copy").waitFor();
  assert.deepEqual(await dialog.getByRole("option").allTextContents(), ["As a copy, in a new PVC"]);
  await type(dialog.getByRole("textbox"), "data-db-0");
  await dialog.getByText("already exists").waitFor();
  assert.ok(await button(dialog, "Restore").isDisabled());
  await type(dialog.getByRole("textbox"), "extra");
  await succeeds(await startTask(page, "Restore"));
  const { items } = await send(page, "GET", "/api/v1/namespaces/default/persistentvolumeclaims");
  assert.deepEqual(items.map(({ metadata }) => metadata.name), ["data-db-0", "data-db-1", "extra"]);
}

async function fitsANarrowDarkScreen(page) {
  const size = page.viewportSize();
  await page.setViewportSize({ width: 380, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 380);
  await isAccessible(page);
  await page.setViewportSize(size);
}

async function copiesOnlyIntoAPermittedNamespace(page) {
  await press(copies(page, "backup").first());
  const dialog = page.getByRole("dialog");
  await press(dialog.getByRole("combobox"), "ArrowDown");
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

async function runs(page, line) {
  const { exitCode, stderr } = await create(page, "/stead/run", { arguments: line.split(" ") });
  assert.equal(exitCode, 0, stderr);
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
  await press(dialog.getByRole("checkbox", { name: /discard the changes/ }), "Space");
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
  makesCopies, cancellingChangesNothing, restoresAnOlderBackupAcrossAReload, undoesAndRollsBack, snapshotOfOneReplicaIsOnlyCopied,
  fitsANarrowDarkScreen, copiesOnlyIntoAPermittedNamespace, searchesTheLogsOfEarlierPods, restoresAReadOnlyVolumeAlone,
  hazardNeedsItsOwnChoice, nodesAreForbidden,
]);
