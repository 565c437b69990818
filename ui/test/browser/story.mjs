/**
 * Tests a StatefulSet's lifecycle in the UI: `node story.mjs ADDRESS`, with the URL that `stead ui` prints. Requires
 * the busybox image. Each step waits for page content and never sleeps.
 */

import assert from "node:assert/strict";

import { replica, create, isAccessible, runScenario, settled } from "./browser.mjs";

const namespace = "default";
const sets = `/apis/apps/v1/namespaces/${namespace}/statefulsets`;
const HOSTILE = `<img src=x onerror="window.hacked = true"><script>window.hacked = true</script>`;

/** Returns a StatefulSet whose first replica is Ready only when /data/go exists. */
function web() {
  const ready = `test "$HOSTNAME" != web-0 || test -e /data/go`;
  const container = {
    name: "web", image: "busybox", command: ["sh", "-c", `echo '${HOSTILE}'; trap 'exit 0' TERM; sleep 1000000 & wait`],
    readinessProbe: { exec: { command: ["sh", "-c", ready] }, periodSeconds: 1 },
    volumeMounts: [{ name: "data", mountPath: "/data" }],
  };
  const claim = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "10Mi" } } };
  return {
    apiVersion: "apps/v1", kind: "StatefulSet", metadata: { name: "web" },
    spec: {
      replicas: 3, serviceName: "web", selector: { matchLabels: { app: "web" } },
      template: { metadata: { labels: { app: "web" } }, spec: { containers: [container] } },
      volumeClaimTemplates: [{ metadata: { name: "data" }, spec: claim }],
    },
  };
}

/** Records every rendered state of the replicas, highest ordinal first. */
async function recordStates(page) {
  await page.evaluate(() => {
    const model = document.querySelector("article[aria-label='StatefulSet web']");
    const capture = () => [...model.querySelectorAll("[data-replica]")].map(({ dataset }) => ({ ...dataset }));
    window.seen = [capture()];
    window.observer?.disconnect();
    window.observer = new MutationObserver(() => window.seen.push(capture()));
    const attributeFilter = ["data-state", "data-revision"];
    window.observer.observe(model, { subtree: true, childList: true, attributes: true, attributeFilter });
  });
}

async function opensNamespace(page) {
  await page.getByText("There are no workloads").waitFor();
  await page.getByRole("combobox", { name: "Namespace" }).selectOption(namespace);
}

async function comesUpInOrder(page) {
  await create(page, `/api/v1/namespaces/${namespace}/services`, {
    apiVersion: "v1", kind: "Service", metadata: { name: "web" },
    spec: { clusterIP: "None", selector: { app: "web" }, ports: [{ port: 80 }] },
  });
  await create(page, sets, web());
  await replica(page, "web-0").getByText("Running, not ready").waitFor();
  await replica(page, "web-1").getByText("starts after web-0").waitFor();
  await replica(page, "web-2").getByText("starts after web-1").waitFor();
  await recordStates(page);
}

/** Checks that the terminal runs commands and can write to the volume. */
async function terminalEchoes(page) {
  await replica(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  await page.getByRole("tab", { name: "Terminal" }).click();
  await page.locator(".xterm-helper-textarea").focus();
  await page.keyboard.type("echo $((6 * 7))-replicas; touch /data/go\n");
  await page.locator(".xterm-rows", { hasText: "42-replicas" }).waitFor();
  await Promise.all(["web-0", "web-1", "web-2"].map((name) => settled(page, name)));
  const seen = await page.evaluate(() => window.seen);
  for (const rows of seen) {
    const ready = rows.map((each) => each.state === "ready");
    assert.ok(!ready.some((is, index) => is && ready.slice(index).includes(false)), `out of order: ${JSON.stringify(rows)}`);
  }
  await page.getByRole("button", { name: "Close" }).click();
}

/** Checks that a recreated pod keeps its volume, without which it cannot become Ready. */
async function recreatedPodKeepsVolume(page) {
  const uid = () => page.evaluate(async (path) => {
    const response = await fetch(path);
    return response.ok ? (await response.json()).metadata.uid : "";
  }, `/api/v1/namespaces/${namespace}/pods/web-0`);
  const before = await uid();
  await recordStates(page);
  await replica(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  await page.getByRole("button", { name: "Delete the pod" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(`delete pod web-0 -n ${namespace}`).waitFor();
  await dialog.getByText("the same volumes").waitFor();
  await dialog.getByRole("button", { name: "Delete the pod", exact: true }).click();
  await page.waitForFunction(() => window.seen.some((rows) => rows.at(-1).state !== "ready"));
  await settled(page, "web-0");
  assert.notEqual(await uid(), before, "it is another pod");
  await page.getByRole("button", { name: "Close" }).click();
}

async function rollsFromTheTop(page) {
  const before = await replica(page, "web-0").getAttribute("data-revision");
  await recordStates(page);
  const model = page.locator("article[aria-label='StatefulSet web']");
  await model.getByRole("button", { name: "Restart" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(`rollout restart sts/web -n ${namespace}`).waitFor();
  await dialog.getByRole("button", { name: "Restart", exact: true }).click();
  await page.waitForFunction((old) => {
    const rows = window.seen.at(-1);
    return rows.every((each) => each.state === "ready" && each.revision !== old);
  }, before);
  const seen = await page.evaluate(() => window.seen);
  const orders = seen.map((rows) => rows.map((each) => (each.revision === before ? "old" : "new")));
  for (const rows of orders) assert.ok(!rows.join(" ").includes("old new"), `not from the top: ${rows.join(" ")}`);
  assert.ok(orders.some((rows) => rows[0] === "new" && rows.at(-1) === "old"), "the rollout's progress is visible");
}

async function namesTheMissingSecret(page) {
  const value = { secretKeyRef: { name: "db-password", key: "password" } };
  const set = web();
  set.metadata.name = "db";
  set.spec = { ...set.spec, replicas: 1, volumeClaimTemplates: [], selector: { matchLabels: { app: "db" } } };
  const env = [{ name: "PASSWORD", valueFrom: value }];
  const containers = [{ name: "db", image: "busybox", command: ["sleep", "1000000"], env }];
  // The container ignores SIGTERM.
  set.spec.template = { metadata: { labels: { app: "db" } }, spec: { containers, terminationGracePeriodSeconds: 0 } };
  await create(page, sets, set);
  const model = page.locator("article[aria-label='StatefulSet db']");
  await model.getByText("secret/db-password does not exist").first().waitFor();
  await model.locator("code", { hasText: "create secret generic db-password" }).first().waitFor();
  await create(page, `/api/v1/namespaces/${namespace}/secrets`, {
    apiVersion: "v1", kind: "Secret", metadata: { name: "db-password" }, stringData: { password: "swordfish" },
  });
  await settled(page, "db-0");
  await model.getByText("does not exist").first().waitFor({ state: "detached" });
}

/** Takes a snapshot and restores it into a new PVC. */
async function copiesAVolume(page) {
  await replica(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Snapshot" }).click();
  await dialog.getByText("kind: VolumeSnapshot").waitFor();
  await dialog.getByRole("button", { name: "Create snapshot" }).click();
  await page.getByRole("button", { name: "Restore" }).click();
  await dialog.getByRole("button", { name: "Restore", exact: true }).click();
  await page.getByText("persistentvolumeclaim/data-web-0-restored created").waitFor();
  await page.getByRole("button", { name: "Close" }).click();
}

/** Checks that HTML in events and logs is rendered as text. */
async function escapesHtml(page) {
  const involvedObject = { kind: "StatefulSet", name: "web", namespace };
  await create(page, `/api/v1/namespaces/${namespace}/events`, {
    apiVersion: "v1", kind: "Event", metadata: { name: "hostile" }, involvedObject, message: HOSTILE, type: "Warning",
    reason: "Hostile", firstTimestamp: new Date().toISOString(), lastTimestamp: new Date().toISOString(),
  });
  await page.locator(".timeline", { hasText: HOSTILE }).waitFor();
  await replica(page, "web-2").getByRole("button", { name: /web-2 / }).first().click();
  await page.getByRole("tab", { name: "Log" }).click();
  await page.getByRole("log").getByText(HOSTILE).waitFor();
  assert.equal(await page.locator("img[src=x]").count(), 0);
  assert.equal(await page.evaluate(() => window.hacked), undefined);
}

await runScenario([
  opensNamespace, comesUpInOrder, terminalEchoes, recreatedPodKeepsVolume, rollsFromTheTop, copiesAVolume, namesTheMissingSecret,
  escapesHtml, isAccessible,
]);
