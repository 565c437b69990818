/**
 * The story of a StatefulSet, as somebody sees it on the page: `node story.mjs ADDRESS`, where ADDRESS is what
 * `stead ui` prints. It needs a stead that has the image busybox. Nothing sleeps: each step waits for what is shown.
 */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";

import { apartment, create, open, settled } from "./browser.mjs";

const HOSTILE = `<img src=x onerror="window.hacked = true"><script>window.hacked = true</script>`;

/** Its first replica is ready when its volume holds a file; the others wait for nothing but their turn. */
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

/** Remembers every state that the house is shown in, from the highest apartment down. */
async function remember(page) {
  await page.evaluate(() => {
    const house = document.querySelector("[data-set=web]");
    const look = () => [...house.querySelectorAll("[data-apartment]")].map(({ dataset }) => ({ ...dataset }));
    window.seen = [look()];
    window.observer?.disconnect();
    window.observer = new MutationObserver(() => window.seen.push(look()));
    const attributeFilter = ["data-state", "data-revision"];
    window.observer.observe(house, { subtree: true, childList: true, attributes: true, attributeFilter });
  });
}

async function comesUpInOrder(page) {
  await create(page, `/api/v1/namespaces/${namespace}/services`, {
    apiVersion: "v1", kind: "Service", metadata: { name: "web" },
    spec: { clusterIP: "None", selector: { app: "web" }, ports: [{ port: 80 }] },
  });
  await create(page, sets, web());
  await apartment(page, "web-0").getByText("Running, not ready").waitFor();
  await apartment(page, "web-1").getByText("starts after web-0").waitFor();
  await apartment(page, "web-2").getByText("starts after web-1").waitFor();
  await remember(page);
}

/** The terminal answers, and what is written there lies in the locker. */
async function terminalEchoes(page) {
  await apartment(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  await page.getByRole("tab", { name: "Terminal" }).click();
  await page.locator(".xterm-helper-textarea").focus();
  await page.keyboard.type("echo $((6 * 7))-apartments; touch /data/go\n");
  await page.locator(".xterm-rows", { hasText: "42-apartments" }).waitFor();
  await Promise.all(["web-0", "web-1", "web-2"].map((name) => settled(page, name)));
  const seen = await page.evaluate(() => window.seen);
  for (const down of seen) {
    const ready = down.map((each) => each.state === "ready");
    assert.ok(!ready.some((is, index) => is && ready.slice(index).includes(false)), `out of order: ${JSON.stringify(down)}`);
  }
  await page.getByRole("button", { name: "Close" }).click();
}

/** Without its old volume, the pod would never be ready again. */
async function returnsWithItsLocker(page) {
  const uid = () => page.evaluate(async (path) => {
    const answer = await fetch(path);
    return answer.ok ? (await answer.json()).metadata.uid : "";
  }, `/api/v1/namespaces/${namespace}/pods/web-0`);
  const before = await uid();
  await remember(page);
  await apartment(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  await page.getByRole("button", { name: "Delete the pod" }).click();
  const question = page.getByRole("dialog");
  await question.getByText(`delete pod web-0 -n ${namespace}`).waitFor();
  await question.getByText("the same volumes").waitFor();
  await question.getByRole("button", { name: "Delete the pod", exact: true }).click();
  await page.waitForFunction(() => window.seen.some((down) => down.at(-1).state !== "ready"));
  await settled(page, "web-0");
  assert.notEqual(await uid(), before, "it is another pod");
  await page.getByRole("button", { name: "Close" }).click();
}

async function rollsFromTheTop(page) {
  const before = await apartment(page, "web-0").getAttribute("data-revision");
  await remember(page);
  const house = page.locator("[data-set=web]");
  await house.getByRole("button", { name: "Restart" }).click();
  const question = page.getByRole("dialog");
  await question.getByText(`rollout restart sts/web -n ${namespace}`).waitFor();
  await question.getByRole("button", { name: "Restart", exact: true }).click();
  await page.waitForFunction((old) => {
    const down = window.seen.at(-1);
    return down.every((each) => each.state === "ready" && each.revision !== old);
  }, before);
  const seen = await page.evaluate(() => window.seen);
  const orders = seen.map((down) => down.map((each) => (each.revision === before ? "old" : "new")));
  for (const down of orders) assert.ok(!down.join(" ").includes("old new"), `not from the top: ${down.join(" ")}`);
  assert.ok(orders.some((down) => down[0] === "new" && down.at(-1) === "old"), "the roll is seen while it goes");
}

async function namesTheMissingSecret(page) {
  const value = { secretKeyRef: { name: "db-password", key: "password" } };
  const set = web();
  set.metadata.name = "db";
  set.spec = { ...set.spec, replicas: 1, volumeClaimTemplates: [], selector: { matchLabels: { app: "db" } } };
  const env = [{ name: "PASSWORD", valueFrom: value }];
  const containers = [{ name: "db", image: "busybox", command: ["sleep", "1000000"], env }];
  // It does not hear that it is to end.
  set.spec.template = { metadata: { labels: { app: "db" } }, spec: { containers, terminationGracePeriodSeconds: 0 } };
  await create(page, sets, set);
  const house = page.locator("[data-set=db]");
  await house.getByText("secret/db-password does not exist").first().waitFor();
  await house.locator("code", { hasText: "create secret generic db-password" }).first().waitFor();
  await create(page, `/api/v1/namespaces/${namespace}/secrets`, {
    apiVersion: "v1", kind: "Secret", metadata: { name: "db-password" }, stringData: { password: "swordfish" },
  });
  await settled(page, "db-0");
  await house.getByText("does not exist").first().waitFor({ state: "detached" });
}

/** A snapshot of a volume, and a new claim with what it holds. */
async function copiesAVolume(page) {
  await apartment(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  const question = page.getByRole("dialog");
  await page.getByRole("button", { name: "Snapshot" }).click();
  await question.getByText("kind: VolumeSnapshot").waitFor();
  await question.getByRole("button", { name: "Take it" }).click();
  await page.getByRole("button", { name: "Restore" }).click();
  await question.getByRole("button", { name: "Restore", exact: true }).click();
  await page.getByText("persistentvolumeclaim/data-web-0-restored created").waitFor();
  await page.getByRole("button", { name: "Close" }).click();
}

/** Whatever names, events and logs contain is text. */
async function staysText(page) {
  const involvedObject = { kind: "StatefulSet", name: "web", namespace };
  await create(page, `/api/v1/namespaces/${namespace}/events`, {
    apiVersion: "v1", kind: "Event", metadata: { name: "hostile" }, involvedObject, message: HOSTILE, type: "Warning",
    reason: "Hostile", firstTimestamp: new Date().toISOString(), lastTimestamp: new Date().toISOString(),
  });
  await page.locator(".timeline", { hasText: HOSTILE }).waitFor();
  await apartment(page, "web-2").getByRole("button", { name: /web-2 / }).first().click();
  await page.getByRole("tab", { name: "Log" }).click();
  await page.getByRole("log").getByText(HOSTILE).waitFor();
  assert.equal(await page.locator("img[src=x]").count(), 0);
  assert.equal(await page.evaluate(() => window.hacked), undefined);
}

/** Names, roles and contrast, as a program that knows the rules finds them. */
async function isAccessible(page) {
  await page.evaluate(await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8"));
  const { violations } = await page.evaluate(() => window.axe.run());
  const found = violations.flatMap(({ help, nodes }) => nodes.map(({ html }) => `${help}: ${html}`));
  assert.deepEqual(found, []);
}

const address = process.argv[2];
if (address === undefined) throw new Error("usage: node story.mjs ADDRESS");
const { browser, page, complaints } = await open(address);
const { namespace } = await page.evaluate(async () => (await fetch("/stead/session")).json());
const sets = `/apis/apps/v1/namespaces/${namespace}/statefulsets`;
try {
  const steps = [
    comesUpInOrder, terminalEchoes, returnsWithItsLocker, rollsFromTheTop, copiesAVolume, namesTheMissingSecret, staysText,
    isAccessible,
  ];
  for (const step of steps) {
    const start = performance.now();
    await step(page);
    console.log(`${step.name}: ${((performance.now() - start) / 1000).toFixed(1)} s`);
  }
  assert.deepEqual(complaints, []);
} catch (error) {
  console.error(String(error));
  const picture = process.env.STEAD_TEST_ROOT ?? ".";
  await page.screenshot({ path: `${picture}/page.png` });
  console.error(`what the page says:\n${await page.locator("body").innerText()}\n${complaints.join("\n")}`);
  throw error;
} finally {
  await browser.close();
}
