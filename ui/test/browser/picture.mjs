/** Takes the README's picture: `node picture.mjs ADDRESS FILE`, of a stead with the sets of picture.yaml. */

import { writeFile } from "node:fs/promises";

import { apartment, open, settled } from "./browser.mjs";

const SETS = "/apis/apps/v1/namespaces/default/statefulsets";

async function patch(page, name, change) {
  await page.evaluate(async ([path, body]) => {
    const headers = { "content-type": "application/strategic-merge-patch+json" };
    const answer = await fetch(path, { method: "PATCH", headers, body });
    if (!answer.ok) throw new Error(await answer.text());
  }, [`${SETS}/${name}`, JSON.stringify(change)]);
}

const [address, file] = process.argv.slice(2);
if (file === undefined) throw new Error("usage: node picture.mjs ADDRESS FILE");
const look = { viewport: { width: 1360, height: 1010 }, deviceScaleFactor: 1.5, reducedMotion: "reduce" };
const { browser, context, page } = await open(address, look);
try {
  for (const name of ["postgres-3", "cache-3"]) await settled(page, name);
  // One leaves its volume behind, and a new revision comes down to the third.
  await patch(page, "cache", { spec: { replicas: 3 } });
  const image = "postgres:17.10";
  const spec = { initContainers: [{ name: "prepare", image }], containers: [{ name: "postgres", image }] };
  await patch(page, "postgres", { spec: { template: { spec } } });
  await apartment(page, "postgres-1").getByText("replaced after postgres-2").waitFor();
  await apartment(page, "postgres-2").getByText("Init 0/1").waitFor();
  await page.locator("[data-set=cache] .cellar").waitFor();
  await page.locator("[data-set=queue]").getByText("queue-cookie does not exist").first().waitFor();
  await page.locator("[data-deployment=web] .pane.ready").nth(5).waitFor();
  const full = {
    "cache-0": /^22/, "cache-1": /^39/, "cache-2": /^56/, "postgres-1": /^3/, "postgres-2": /^3/, "postgres-3": /^3/,
  };
  for (const [name, percent] of Object.entries(full)) {
    await apartment(page, name).locator(".locker-size", { hasText: percent }).waitFor();
  }
  // Plots need a few points to be lines.
  await page.locator("[data-set=postgres] .plot[data-points='5']").first().waitFor();
  // Playwright knows no WebP, which is a third of a PNG.
  const session = await context.newCDPSession(page);
  const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 85 });
  await writeFile(file, Buffer.from(data, "base64"));
} finally {
  await browser.close();
}
