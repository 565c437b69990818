/**
 * Tests the UI as a read-only user: `node reader.mjs ADDRESS`. Requires the StatefulSet `web` and the unschedulable
 * `heavy`.
 */

import assert from "node:assert/strict";

import { replica, open, settled } from "./browser.mjs";

const address = process.argv[2];
if (address === undefined) throw new Error("usage: node reader.mjs ADDRESS");
const { browser, page, errors } = await open(address);
try {
  await settled(page, "web-0");
  await replica(page, "web-0").getByRole("button", { name: /web-0 / }).first().click();
  // Permissions load together, so all are known once the Log tab appears.
  await page.getByRole("tab", { name: "Log" }).waitFor();
  const verbs = /^(Scale|Restart|Pause|Undo|Snapshot|Delete the pod|Terminal)$/;
  assert.deepEqual(await page.getByRole("button", { name: verbs }).allTextContents(), []);
  assert.deepEqual(await page.getByRole("tab").allTextContents(), ["Overview", "Log"]);
  // The user cannot list nodes, so the explanation falls back to the scheduler's message.
  await page.getByText("Insufficient memory").first().waitFor();
  await page.getByText("You cannot list").getByText("nodes").waitFor();
  assert.deepEqual(errors, []);
} finally {
  await browser.close();
}
