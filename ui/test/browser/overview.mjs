/**
 * Tests the overview, shared links and the pages of workloads: `node overview.mjs ADDRESS`. Requires the objects in
 * overview.yaml, and a backup.
 */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";

import {
  button, confirmRestore, create, isAccessible, press, replica, runScenario, section, settled, startTask, succeeds,
} from "./browser.mjs";
import { recovery } from "./recovery.mjs";

const SERVICE = "db-replicas-with-a-name-that-needs-much-space";

/** Waits until exactly these workloads are listed. Each kind is loaded separately. */
async function expectListed(page, names) {
  const rows = section(page, "Workloads").getByRole("rowheader");
  for (const [index, name] of names.entries()) await rows.nth(index).filter({ hasText: name }).waitFor();
  await rows.nth(names.length).waitFor({ state: "detached" });
  assert.deepEqual(await rows.allTextContents(), names);
}

async function openWorkload(page, name) {
  await page.getByRole("link", { name: "stead", exact: true }).click();
  // A click is lost if a change of status moves the row while the button is down.
  await section(page, "Workloads").getByRole("link", { name, exact: true }).press("Enter");
}

async function linkSurvivesTheLogin(page, address) {
  const link = new URL("/#/?q=app%3Ddb", address).href;
  assert.equal((await page.goto(link)).status(), 401);
  await page.goto(address);
  await section(page, "Workloads").waitFor();
  assert.equal(page.url(), link);
  await expectListed(page, ["db"]);
}

async function problemsComeFirst(page) {
  await page.getByRole("searchbox").fill("");
  await section(page, "Alerts").locator("code", { hasText: "create secret generic cookie" }).waitFor();
  for (const column of ["CPU", "Memory", "Disks"]) await page.locator(`td[data-column=${column}] .meter`).waitFor();
  await section(page, "Backups").getByText("Complete", { exact: true }).waitFor();
  await section(page, "Ingresses").getByRole("link", { name: "https://db.example.com/admin" }).waitFor();
  await section(page, "Workloads").getByRole("row", { name: "zookeeper" }).locator(".status.failed").getByText("Down").waitFor();
  await section(page, "Findings").getByRole("listitem").filter({ hasText: /Broken.*statefulset\/zookeeper/ }).waitFor();
  await section(page, "Findings").getByText("Unprotected", { exact: true }).first().waitFor();
  const titles = await page.getByRole("region").evaluateAll((regions) => regions.map((region) => region.ariaLabel));
  assert.deepEqual(titles, ["Alerts", "Findings", "Nodes", "Backups", "Workloads", "Ingresses"]);
  await expectListed(page, ["zookeeper", "db", "report"]);
  await isAccessible(page);
  await page.getByRole("button", { name: "Problems" }).click();
  await expectListed(page, ["zookeeper"]);
  assert.equal(new URL(page.url()).hash, "#/?status=problems");
}

async function groupsPodsUnderTheirCustomResource(page) {
  const type = { apiVersion: "example.com/v1", kind: "Cluster" };
  const { metadata } = await create(page, "/apis/example.com/v1/namespaces/shop/clusters", { ...type, metadata: { name: "pg" } });
  const ownerReferences = [{ ...type, name: "pg", uid: metadata.uid, controller: true }];
  await create(page, "/api/v1/namespaces/shop/pods", {
    apiVersion: "v1", kind: "Pod", metadata: { name: "pg-1", labels: { "cnpg.io/instanceRole": "primary" }, ownerReferences },
    spec: { terminationGracePeriodSeconds: 0, containers: [{ name: "pg", image: "busybox", command: ["sleep", "1000000"] }] },
  });
  await openWorkload(page, "pg");
  await page.getByText("Cluster (example.com) · 1 of 1 ready").waitFor();
  await replica(page, "pg-1").getByText("primary").waitFor();
}

async function runsACronJob(page) {
  await openWorkload(page, "report");
  for (const verb of ["Resume", "Suspend"]) {
    await button(page.getByRole("main"), verb).click();
    await button(page.getByRole("dialog"), verb).click();
  }
  await button(page.getByRole("main"), "Resume").waitFor();
  await page.getByRole("button", { name: "Run now" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Run", exact: true }).click();
  await section(page, "Runs").getByRole("button", { name: "Completed" }).click();
  await page.getByRole("tab", { name: "Log" }).click();
  await page.getByRole("log").getByText("42 rows").waitFor();
}

/** Follows a link from another site, with which the browser sends no session cookie. */
async function linkWorksFromAnotherSite(page) {
  const link = page.url();
  await page.goto(`data:text/html,${encodeURIComponent(`<a href="${link}">log</a>`)}`);
  await page.getByRole("link").click();
  await page.getByRole("log").getByText("42 rows").waitFor();
}

async function searchesTheWholeLog(page) {
  assert.doesNotMatch(await page.getByRole("log").innerText(), /slow query/);
  await page.getByRole("searchbox", { name: "Search the log" }).fill("[warn]");
  await page.getByText("1 matching line").waitFor();
  assert.equal(await page.getByRole("log").innerText(), "[WARN] slow query\n");
  await page.keyboard.press("Escape");
  await page.getByRole("log").getByText("42 rows").waitFor();
}

async function describesANode(page) {
  await page.getByRole("link", { name: "stead", exact: true }).click();
  await section(page, "Nodes").getByRole("link", { name: "a" }).click();
  await section(page, "Disks").locator(".meter").waitFor();
  await section(page, "If it is lost").getByRole("row", { name: /default\/db everything/ }).waitFor();
  await section(page, "Volumes").getByRole("link", { name: "default/data-db-0" }).click();
  await section(page, "Recovery").getByRole("img", { name: "Snapshot: 0, Backup: 1" }).waitFor();
}

/** Downloads a file of the current listing by keyboard, and returns its text. */
async function download(page, name) {
  const link = section(page, "Files").getByRole("link", { name: `Download ${name}` });
  const [file] = await Promise.all([page.waitForEvent("download"), press(link)]);
  assert.equal(file.suggestedFilename(), name);
  return readFile(await file.path(), "utf8");
}

async function restoresAndUndoesAFile(page) {
  const files = section(page, "Files");
  const confirm = async (verb) => {
    await press(page.getByRole("dialog").getByRole("checkbox"), "Space");
    await succeeds(await startTask(page, verb));
    await files.getByRole("combobox").selectOption({ index: 0 });
  };
  await press(button(files, "Browse"));
  await press(button(files, "my site/"));
  assert.equal(await download(page, "a+b.html"), "damaged\n");
  const headers = await files.getByRole("link").evaluate(async ({ href }) => Object.fromEntries((await fetch(href)).headers));
  assert.equal(headers["content-type"], "application/octet-stream");
  assert.match(headers["content-disposition"], /^attachment;/);
  await files.getByRole("combobox").selectOption({ index: 1 });
  await button(files, "Restore a+b.html").waitFor();
  await isAccessible(page);
  assert.equal(await download(page, "a+b.html"), "saved\n");
  await press(button(files, "Restore a+b.html"));
  await confirm("Restore");
  assert.equal(await download(page, "a+b.html"), "saved\n");
  await press(recovery(page, "Undo restore"));
  await confirm("Undo");
  assert.equal(await download(page, "a+b.html"), "damaged\n");
}

async function hidesSecretsInYaml(page) {
  await press(button(page, "YAML"));
  const dialog = page.getByRole("dialog");
  await dialog.getByText("kind: StatefulSet").waitFor();
  await dialog.getByRole("combobox").selectOption("secret/db");
  assert.doesNotMatch(await dialog.getByText("password: (hidden)").innerText(), /swordfish/);
  await page.keyboard.press("Escape");
  await button(page, "YAML").and(page.locator(":focus")).waitFor();
}

async function describesASet(page) {
  await openWorkload(page, "db");
  await replica(page, "db-0").getByText("master").waitFor();
  await replica(page, "db-0").getByText("on a", { exact: true }).waitFor();
  await section(page, "Services").getByText(`${SERVICE}.default.svc:5432`).waitFor();
  await section(page, "Services").getByText(`port-forward svc/${SERVICE} 5432 -n default`).waitFor();
  await section(page, "Services").getByRole("link", { name: "https://db.example.com/admin" }).waitFor();
  await section(page, "Risks").getByRole("row", { name: /all nodes.*the only repository is on node a/ }).waitFor();
  await page.getByRole("button", { name: "Week", pressed: true }).waitFor();
  // Only the recorded usage names PVCs.
  await page.getByRole("figure", { name: "Volumes" }).getByText("data-db-0").waitFor();
  await section(page, "History").getByText("last 7 days").waitFor();
  await section(page, "History").getByText("pod/db-0").first().waitFor();
}

async function fitsANarrowDarkScreen(page) {
  await page.setViewportSize({ width: 380, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  const name = await page.getByText(`db-0.${SERVICE}.default.svc`).boundingBox();
  const row = await replica(page, "db-0").boundingBox();
  assert.ok(name.x + name.width <= row.x + row.width, "the DNS name is not cut off");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 380);
  await isAccessible(page);
}

async function restoresTheLastBackup(page) {
  await section(page, "Last backup").getByText("Repository").waitFor();
  await recovery(page, "Restore backup").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("pvc/data-db-0: its pods are stopped").waitFor();
  await dialog.getByText(/restore sts\/db --from=[0-9a-f]+ -n default/).waitFor();
  const task = await confirmRestore(page);
  await page.reload();
  await succeeds(task);
  await recovery(page, "Undo restore restore-").waitFor();
  await settled(page, "db-0");
}

await runScenario([
  linkSurvivesTheLogin, problemsComeFirst, groupsPodsUnderTheirCustomResource, runsACronJob, linkWorksFromAnotherSite,
  searchesTheWholeLog, describesANode, restoresAndUndoesAFile, describesASet, hidesSecretsInYaml, fitsANarrowDarkScreen,
  restoresTheLastBackup,
], { logIn: false });
