/**
 * Tests the UI as a read-only user: `node reader.mjs ADDRESS`. Requires the StatefulSet `web`, the unschedulable
 * `heavy` and the PVC `files`.
 */

import assert from "node:assert/strict";

import { replica, open, section, settled } from "./browser.mjs";

const address = process.argv[2];
if (address === undefined) throw new Error("usage: node reader.mjs ADDRESS");
const { browser, page, errors } = await open(address);
try {
  await page.getByText("Showing namespace default").waitFor();
  // An unhealthy workload is explained before its alert fires.
  await section(page, "Findings").getByText("Insufficient memory").first().waitFor();
  assert.equal(await section(page, "Nodes").count(), 0);
  assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
  await section(page, "Workloads").getByRole("link", { name: "web" }).click();
  await section(page, "History").getByText("last 7 days").waitFor();
  await page.getByRole("navigation").getByRole("link", { name: "default" }).click();
  await section(page, "Recent events").waitFor();
  await settled(page, "web-0");
  await replica(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  // Permissions load together, so all are known once the Log tab appears.
  await page.getByRole("tab", { name: "Log" }).waitFor();
  const verbs = /^(Scale|Restart|Pause|Undo|Snapshot|Delete the pod|Terminal)$/;
  assert.deepEqual(await page.getByRole("button", { name: verbs }).allTextContents(), []);
  assert.deepEqual(await page.getByRole("tab").allTextContents(), ["Overview", "Log", "YAML"]);
  // The user cannot list nodes, so the explanation falls back to the scheduler's message.
  await page.getByText("Insufficient memory").first().waitFor();
  await page.getByText("You cannot list").getByText("nodes").waitFor();
  await section(page, "Volumes").getByRole("link", { name: "files" }).click();
  await page.getByText("pvc/files has no volume yet").waitFor();
  await section(page, "History").getByText("pvc/files").waitFor();
  // A PVC without a volume has nothing to recover.
  await section(page, "Recovery").waitFor({ state: "detached" });
  assert.deepEqual(await page.getByRole("group", { name: "Actions" }).getByRole("button").allTextContents(), ["YAML"]);
  assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
  assert.deepEqual(errors, []);
} finally {
  await browser.close();
}
