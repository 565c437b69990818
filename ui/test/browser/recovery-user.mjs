/**
 * Submits the dialogs of a workload with their defaults, and checks its data: `node recovery-user.mjs ADDRESS`. Requires
 * recovery.yaml, `stead protect`, and a user who may edit only the namespace `shop`.
 */

import assert from "node:assert/strict";

import { button, create, isAccessible, runScenario, section, startTask, succeeds } from "./browser.mjs";
import {
  agreesWithStatus, confirm, eventually, expectInPods, fitsEveryScreen, goTo, inPods, planOf, recovery, runs, type,
} from "./recovery.mjs";

const PODS = ["db-0", "db-1"];
const shell = (page, script) => inPods(page, "shop", PODS, `cd /data; ${script}`);
const expectFiles = (page, names, text, pods = PODS) => expectInPods(page, "shop", pods, `cd /data; cat ${names}`, text);

async function submits(page, opener, verb = opener) {
  await button(page.getByRole("group", { name: "Actions for db" }), opener).click();
  await button(page.getByRole("dialog"), verb).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

async function update(page, version) {
  const containers = [{ name: "db", env: [{ name: "VERSION", value: version }] }];
  await runs(page, `patch sts/db -n shop -p ${JSON.stringify({ spec: { template: { spec: { containers } } } })}`);
  await runs(page, "rollout status sts/db -n shop");
  await expectFiles(page, "/version", version);
}

async function makesCopies(page) {
  await goTo(page, "shop/sts/db");
  await shell(page, "echo a1 > a; echo b1 > b");
  for (const [opener, verb] of [["Back up now", "Back up"], ["Snapshot", "Take snapshot"]]) {
    await recovery(page, opener).click();
    await succeeds(await startTask(page, verb));
  }
}

async function undoesAnUpdateWithItsData(page) {
  await update(page, "v2");
  await expectFiles(page, "schema", "v1 v2");
  await section(page, "Recovery").getByRole("row", { name: /^Update by jane.*VERSION/ }).waitFor();
  await button(page, "Undo with data").click();
  await confirm(page, "Undo");
  await expectFiles(page, "/version schema", "v1 v1");
  await section(page, "Activity").getByText(/^from snapshot db-\S+$/).waitFor();
  await fitsEveryScreen(page);
}

async function restoresTheVersionOfASnapshot(page) {
  await update(page, "v3");
  await section(page, "Recovery").getByRole("row", { name: /-r3 .*Taken before an update/ }).getByRole("button").click();
  await confirm(page);
  await expectFiles(page, "/version schema", "v1 v1");
}

async function eachFileRestoreUndoesItself(page) {
  await shell(page, "echo a2 > a; echo b2 > b");
  for (const name of ["a", "b"]) {
    await recovery(page, "Restore backup").first().click();
    await page.getByRole("dialog").getByRole("combobox").selectOption("path");
    await type(page.getByRole("dialog").getByRole("textbox"), `/data/${name}`);
    await page.getByRole("dialog").getByText(`restoring /data/${name} of`).waitFor();
    await confirm(page);
  }
  await expectFiles(page, "a b", "a1 b1");
  for (const [name, expected] of [["a", "a2 b1"], ["b", "a2 b2"]]) {
    const row = section(page, "Recovery").getByRole("row", { name: new RegExp(`data-db-1:/${name} from backup`) });
    await row.getByRole("button").click();
    await confirm(page, "Undo");
    await expectFiles(page, "a b", expected);
    await row.waitFor({ state: "detached" });
  }
  // A page that has not been updated must not apply the restore again.
  const [, name] = (await runs(page, "restore db --list -n shop")).match(/^(\w+)-undo .*data-db-1:\/a from the trash/m);
  const { stderr } = await create(page, "/stead/run", { arguments: ["restore", "db", `--undo=${name}`, "-n", "shop", "--yes"] });
  assert.match(stderr, /has already been undone/);
  await recovery(page, `Undo restore ${name}-undo`).click();
  await confirm(page, "Undo");
  await expectFiles(page, "a b", "a1 b2");
  await shell(page, "echo a2 > a");
}

async function restoresToTheDefaultTime(page) {
  await runs(page, "volume snapshot sts/db --name noon -n shop");
  await shell(page, "echo a3 > a");
  await recovery(page, "Restore to a time").click();
  await planOf(page);
  await isAccessible(page);
  assert.match(await confirm(page), /from snapshot noon/);
  await expectFiles(page, "a", "a2");
}

async function reportsAFailedDownloadAndADeletedCopy(page) {
  await goTo(page, "shop/pvc/data-db-1?copy=noon&dir=%2F&name=SCH");
  const files = section(page, "Files");
  await files.getByRole("link", { name: "Download schema" }).waitFor();
  assert.deepEqual(await files.getByRole("rowheader").allTextContents(), ["schema"]);
  await fitsEveryScreen(page);
  await runs(page, "delete groupsnapshot noon -n shop");
  await files.getByRole("alert").getByText("The copy noon no longer exists").waitFor();
  assert.equal(await files.getByRole("combobox").inputValue(), "noon");
  assert.equal(await files.getByRole("table").count(), 0);

  await shell(page, "touch gone");
  await type(files.getByRole("searchbox"), "gone");
  await files.getByRole("combobox").selectOption("");
  await files.getByRole("link", { name: "Download gone" }).waitFor();
  assert.equal(new URL(page.url()).hash, "#/shop/pvc/data-db-1?dir=%2F&name=gone");
  await shell(page, "rm gone");
  await files.getByRole("link", { name: "Download gone" }).click();
  await files.getByRole("alert").getByText(/^gone was not downloaded: .*gone/).waitFor();
}

async function submitsTheOtherDialogs(page) {
  await button(page, "New PVC from a snapshot…").click();
  await button(page.getByRole("dialog"), "Restore").click();
  await eventually(() => runs(page, "get pvc data-db-1-restored -n shop"));
  await goTo(page, "shop/sts/db");
  await submits(page, "Scale");
  await submits(page, "Pause");
  await submits(page, "Resume");
  for (const [opener, verb] of [["Restart", "Restart"], ["Undo", "Roll back"]]) {
    await shell(page, "touch /old");
    await submits(page, opener, verb);
    await runs(page, "rollout status sts/db -n shop");
    await expectInPods(page, "shop", PODS, "ls /old; cat /version /data/a", "v1 a2");
  }
}

async function restoresADeletedWorkloadAtTheUrlOfItsVolume(page) {
  await shell(page, "echo last > a");
  await runs(page, "delete sts/db pvc/data-db-0 pvc/data-db-1 -n shop");
  await eventually(async () => {
    const { deleted } = await agreesWithStatus(page, ["-n", "shop"]);
    assert.match(deleted[0].description, /in the trash/);
  });
  const { stdout } = await create(page, "/stead/run", { arguments: ["status", "-n", "shop"] });
  assert.match(stdout, /^ {2}sts\/db: deleted \S+ ago, .* for up to \d+d.*\n {4}→ stead .*restore sts\/db -n shop$/m);
  await section(page, "Deleted workloads").getByRole("link", { name: /sts\/db$/ }).click();
  await page.getByText("statefulset/db was deleted").waitFor();
  await fitsEveryScreen(page);
  await goTo(page, "shop/pvc/data-db-0");
  await page.getByText("pvc/data-db-0 was not found").waitFor();
  await recovery(page, "Restore the newest data").click();
  await confirm(page);
  await expectFiles(page, "a", "last");
}

await runScenario([
  makesCopies, undoesAnUpdateWithItsData, restoresTheVersionOfASnapshot, eachFileRestoreUndoesItself, restoresToTheDefaultTime,
  reportsAFailedDownloadAndADeletedCopy, submitsTheOtherDialogs, restoresADeletedWorkloadAtTheUrlOfItsVolume,
]);
