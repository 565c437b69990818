/**
 * Tests the server list: `node servers.mjs ADDRESS`. Of servers `a`, `b` and `c`, `a` must be the leader and the etcd
 * of `b` must be unresponsive.
 */

import assert from "node:assert/strict";

import { open } from "./browser.mjs";

const address = process.argv[2];
if (address === undefined) throw new Error("usage: node servers.mjs ADDRESS");
const { browser, page, errors } = await open(address);
try {
  const servers = page.getByRole("region", { name: "Servers" });
  await servers.getByRole("heading", { name: "2 of 3 are healthy, and none can be lost" }).waitFor();
  const notes = await servers.getByRole("listitem").evaluateAll((items) =>
    items.map((item) => [item.dataset.server, item.lastElementChild.textContent]));
  assert.deepEqual(notes, [["a", "leader"], ["b", "etcd is lagging"], ["c", ""]]);
  assert.deepEqual(errors, []);
} finally {
  await browser.close();
}
