/** The servers on the page: `node servers.mjs ADDRESS`, where `a` leads `b` and `c`, and the etcd of `b` hangs. */

import assert from "node:assert/strict";

import { open } from "./browser.mjs";

const address = process.argv[2];
if (address === undefined) throw new Error("usage: node servers.mjs ADDRESS");
const { browser, page, complaints } = await open(address);
try {
  const servers = page.getByRole("region", { name: "Servers" });
  await servers.getByRole("heading", { name: "2 of 3 are healthy, and none can be lost" }).waitFor();
  const notes = await servers.getByRole("listitem").evaluateAll((items) =>
    items.map((item) => [item.dataset.server, item.lastElementChild.textContent]));
  assert.deepEqual(notes, [["a", "leads"], ["b", "its etcd is behind"], ["c", ""]]);
  assert.deepEqual(complaints, []);
} finally {
  await browser.close();
}
