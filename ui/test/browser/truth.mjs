/**
 * Compares the UI with the commands: `node truth.mjs ADDRESS VIEWER-ADDRESS STEAD KUBECONFIG`. Requires the objects in
 * truth.yaml, and the viewer `eve`. When the ConfigMap `log-is-open` appears, the caller restarts stead, and then
 * creates /data/restarted in `counter-0`.
 */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { button, isAccessible, runScenario, section } from "./browser.mjs";

const [viewerAddress, program, kubeconfig] = process.argv.slice(3);

/** Runs a command as the administrator, and returns its output. Fails unless it exits with 0. */
async function stead(line) {
  return (await promisify(execFile)(program, ["--kubeconfig", kubeconfig, ...line.split(" ")])).stdout;
}

function visit(page, route) {
  return page.goto(new URL(`/#/${route}`, page.url()).href);
}

function health(page, label) {
  return page.locator(".workload-header .status").getByText(label, { exact: true });
}

function finding(page, text) {
  return section(page, "Findings").locator(".problems > li", { hasText: text });
}

async function logContinuesAcrossARestart(page) {
  await visit(page, "default/counter-0?tab=log");
  const log = page.getByRole("log");
  await log.getByText("3").waitFor();
  await stead("create configmap log-is-open");
  await log.getByText("last: ").waitFor();
  const lines = (await log.textContent()).trimEnd().split("\n");
  const count = lines.length - 1;
  assert.deepEqual(lines, [...Array.from({ length: count }, (_, index) => String(index + 1)), `last: ${count}`]);
  await page.locator(".connection", { hasText: "live" }).waitFor();
  assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
}

async function slowPodIsStartingAndItsShellSurvivesTheLog(page) {
  await visit(page, "slow/deployment/app");
  await page.getByText("has failed its readiness probe").waitFor();
  await health(page, "Starting").waitFor();
  assert.match(await stead("status -n slow"), /^Broken: nothing$.*^Starting: deployment\/app$/ms);
  await page.locator(".replica-button").click();
  await page.getByRole("tab", { name: "Terminal" }).click();
  await page.locator(".xterm-helper-textarea").focus();
  await page.keyboard.type("file=/tmp/loaded; echo $((6 * 7))-set\n");
  await page.locator(".xterm-rows", { hasText: "42-set" }).waitFor();
  await page.getByRole("tab", { name: "Log" }).click();
  await page.getByRole("log").getByText("loading").waitFor();
  await page.getByRole("tab", { name: "Terminal" }).click();
  await page.locator(".xterm-helper-textarea").focus();
  await page.keyboard.type("touch $file\n");
  await health(page, "Healthy").waitFor();
}

async function logOpensOnTheFailingContainer(page) {
  for (const [pod, container, output] of [["bad-init", "migrate", "no such table"], ["bad-sidecar", "proxy", "no upstream"]]) {
    await visit(page, `default/pod/${pod}/${pod}`);
    await health(page, "Down").waitFor();
    await page.getByRole("tab", { name: "Log" }).click();
    await page.getByRole("log").getByText(output).waitFor();
    assert.equal(await page.getByRole("combobox", { name: "Container" }).inputValue(), container);
    await stead(`delete pod ${pod} --wait=false`);
  }
}

async function wrongTargetPortLeadsToTheWorkloadAndClears(page) {
  await visit(page, "");
  const port = finding(page, "sends connections to port 8000");
  await port.getByRole("link", { name: "deployment/web" }).waitFor();
  const alertLink = section(page, "Alerts").getByRole("link", { name: "default/shop" });
  assert.equal(await alertLink.getAttribute("href"), "#/default/deployment/web");
  await isAccessible(page);
  await port.getByRole("link", { name: "service/shop" }).press("Enter");
  await health(page, "Degraded").waitFor();
  await port.waitFor();
  await stead(`patch service shop --type=json -p [{"op":"replace","path":"/spec/ports/0/targetPort","value":8080}]`);
  await health(page, "Healthy").waitFor();
  assert.equal(await port.count(), 0);
}

/** Opens the log of the workload, and checks that it is the output of the displayed command, with a line per pod. */
async function expectWorkloadLog(page, pods) {
  const command = "logs deployment/web -n default --since=7d --all-pods --prefix --ignore-errors --tail=1000";
  await button(page, "Log").click();
  await page.locator(".panel code", { hasText: command.replace("logs", "") }).waitFor();
  const expected = await stead(command);
  assert.equal(new Set(expected.match(/^\[pod\/web-\S+\/web\] started$/gm)).size, pods, expected);
  await page.getByRole("log").getByText(expected).waitFor();
  assert.equal(await page.getByRole("log").textContent(), expected);
}

async function deploymentLogHasEveryPod(page) {
  await stead("delete pod -l app=web");
  await stead("wait --for=jsonpath={.status.readyReplicas}=2 deploy/web");
  await page.locator("[data-replica][data-state=ready]").nth(1).waitFor();
  await expectWorkloadLog(page, 4);
  await button(page, "Close").click();
  await stead("scale deploy/web --replicas=0");
  await page.getByText("No pods.").waitFor();
  await expectWorkloadLog(page, 4);
  await isAccessible(page);
}

async function setWithoutPodsIsCounted(page) {
  await stead("scale sts/counter --replicas=0");
  await stead("wait --for=delete pod/counter-0");
  await visit(page, "");
  await section(page, "Workloads").getByRole("row", { name: "counter Scaled to 0" }).waitFor();
  const { backedUp, workloadsWithData } = JSON.parse(await stead("status -A -o json").catch(({ stdout }) => stdout));
  assert.deepEqual([backedUp, workloadsWithData], [0, 1]);
  await section(page, "Backups").getByText("0 of 1 workload with data backed up").waitFor();
  await finding(page, "no backup since it was created").locator("code", { hasText: "protect" }).waitFor();
}

async function viewerIsAdvisedOnlyPermittedCommands(page) {
  await page.goto(viewerAddress);
  const unprotected = finding(page, "no backup since it was created");
  await unprotected.getByText("This needs the permission to create backupschedules in namespace default").waitFor();
  assert.equal(await unprotected.locator(".command").count(), 0);
  await isAccessible(page);
}

async function removedUserSeesNothingOutdated(page) {
  await stead("user rm eve");
  await page.getByRole("status").getByText("no access").waitFor();
  assert.equal(await page.getByRole("alert").count(), 1);
  assert.equal(await page.getByRole("region").count(), 0);
  await isAccessible(page);
}

await runScenario([
  logContinuesAcrossARestart, slowPodIsStartingAndItsShellSurvivesTheLog, logOpensOnTheFailingContainer,
  wrongTargetPortLeadsToTheWorkloadAndClears, deploymentLogHasEveryPod, setWithoutPodsIsCounted,
  viewerIsAdvisedOnlyPermittedCommands, removedUserSeesNothingOutdated,
]);
