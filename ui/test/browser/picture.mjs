/** Takes the screenshot for the docs: `node picture.mjs ADDRESS FILE`. Requires the workloads in picture.yaml. */

import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { create, open, section } from "./browser.mjs";

async function backUp(page, url) {
  const metadata = { name: "nightly" };
  const add = (path, kind, spec) =>
    create(page, `/apis/stead.dev/v1/${path}`, { apiVersion: "stead.dev/v1", kind, metadata, spec });
  await create(page, "/api/v1/namespaces/kube-system/secrets", { metadata, stringData: { password: "swordfish" } });
  await add("backuprepositories", "BackupRepository", { url, secretName: metadata.name, init: true });
  await add("namespaces/kube-system/backupschedules", "BackupSchedule", { allNamespaces: true, schedule: "15 3 * * *" });
  await add("namespaces/kube-system/backups", "Backup", { allNamespaces: true });
}

const [address, file] = process.argv.slice(2);
if (file === undefined) throw new Error("usage: node picture.mjs ADDRESS FILE");
const options = { viewport: { width: 1200, height: 880 }, deviceScaleFactor: 1.5, reducedMotion: "reduce" };
const { browser, context, page } = await open(address, options);
const repository = await mkdtemp(join(tmpdir(), "stead-picture-"));
try {
  await section(page, "Workloads").getByText("Healthy").nth(2).waitFor();
  await backUp(page, repository);
  await section(page, "Backups").getByText("Complete", { exact: true }).waitFor();
  await section(page, "Alerts").getByText("queue-cookie does not exist").first().waitFor();
  await section(page, "Nodes").locator(".meter").nth(2).waitFor();
  // Use CDP because Playwright cannot write WebP, which is a third of the size of PNG.
  const session = await context.newCDPSession(page);
  const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 85 });
  await writeFile(file, Buffer.from(data, "base64"));
} finally {
  await browser.close();
  await rm(repository, { recursive: true });
}
