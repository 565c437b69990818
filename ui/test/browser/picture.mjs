/** Takes the screenshot for the docs: `node picture.mjs ADDRESS FILE`. Requires the workloads in picture.yaml. */

import { writeFile } from "node:fs/promises";

import { replica, open, settled } from "./browser.mjs";

const SETS = "/apis/apps/v1/namespaces/default/statefulsets";

async function patch(page, name, change) {
  await page.evaluate(async ([path, body]) => {
    const headers = { "content-type": "application/strategic-merge-patch+json" };
    const response = await fetch(path, { method: "PATCH", headers, body });
    if (!response.ok) throw new Error(await response.text());
  }, [`${SETS}/${name}`, JSON.stringify(change)]);
}

const [address, file] = process.argv.slice(2);
if (file === undefined) throw new Error("usage: node picture.mjs ADDRESS FILE");
const options = { viewport: { width: 1360, height: 1010 }, deviceScaleFactor: 1.5, reducedMotion: "reduce" };
const { browser, context, page } = await open(address, options);
try {
  for (const name of ["postgres-3", "cache-3"]) await settled(page, name);
  // Scale down to show a retained PVC, and start a rollout that blocks at postgres-2.
  await patch(page, "cache", { spec: { replicas: 3 } });
  const image = "postgres:17.10";
  const spec = { initContainers: [{ name: "prepare", image }], containers: [{ name: "postgres", image }] };
  await patch(page, "postgres", { spec: { template: { spec } } });
  await replica(page, "postgres-1").getByText("replaced after postgres-2").waitFor();
  await replica(page, "postgres-2").getByText("Init 0/1").waitFor();
  await page.locator("[data-set=cache] .retained").waitFor();
  await page.locator("[data-set=queue]").getByText("queue-cookie does not exist").first().waitFor();
  await page.locator("[data-deployment=web] .status-icon.ready").nth(5).waitFor();
  const full = {
    "cache-0": /^22/, "cache-1": /^39/, "cache-2": /^56/, "postgres-1": /^3/, "postgres-2": /^3/, "postgres-3": /^3/,
  };
  for (const [name, percent] of Object.entries(full)) {
    await replica(page, name).locator(".pvc-size", { hasText: percent }).waitFor();
  }
  // Wait for enough samples to draw lines.
  await page.locator("[data-set=postgres] .plot[data-points='5']").first().waitFor();
  // Use CDP because Playwright cannot write WebP, which is a third of the size of PNG.
  const session = await context.newCDPSession(page);
  const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 85 });
  await writeFile(file, Buffer.from(data, "base64"));
} finally {
  await browser.close();
}
