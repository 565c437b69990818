/** Tests the recovery view as an administrator: `node recovery-admin.mjs ADDRESS`. Requires the old installation. */

import assert from "node:assert/strict";

import { button, create, runScenario, section, startTask, succeeds } from "./browser.mjs";
import {
  agreesWithStatus, confirm, eventually, expectInPods, fitsEveryScreen, goTo, inPods, planOf, recovery, runs,
} from "./recovery.mjs";

const write = (page, row) => inPods(page, "default", ["db-0-0"], `echo ${row} > /data/rows`);
const expectRow = (page, row, namespace = "default") => expectInPods(page, namespace, ["db-0-0"], "cat /data/rows", row);

async function listsTheCopiesOfAYear(page) {
  await goTo(page, "default/sts/db-0");
  await button(section(page, "Recovery"), "Day").and(page.locator("[aria-pressed=true]")).waitFor();
  await fitsEveryScreen(page);
  await button(section(page, "Recovery"), "All").click();
  await eventually(async () => {
    const { items } = JSON.parse(await runs(page, "restore sts/db-0 --list -o json"));
    const [snapshots, backups] = ["Snapshot", "Backup"].map((kind) => items.filter((item) => item.kind === kind).length);
    assert.ok(snapshots > 90 && backups > 10, `${snapshots} snapshots and ${backups} backups`);
    const summary = await section(page, "Recovery").getByRole("img").getAttribute("aria-label");
    assert.match(summary, new RegExp(`Snapshot: ${snapshots}, Backup: ${backups}$`));
    const { name } = items.find((item) => item.isDefault);
    assert.match(await runs(page, "restore sts/db-0 --dry-run"), new RegExp(`^restoring \\S+ from \\w+ ${name} `));
  });
}

async function branchesFromAMoment(page) {
  await write(page, "later");
  await runs(page, "volume snapshot sts/db-0 --name later");
  await recovery(page, "Restore snapshot later").waitFor();
  const chosen = recovery(page, "Restore snapshot").nth(3);
  const name = (await chosen.getAttribute("aria-label")).split(" ").at(-1);
  await chosen.click();
  await page.getByRole("dialog").getByRole("combobox").selectOption("branch");
  assert.match(await planOf(page), new RegExp(`namespace default-branch:\n.* from snapshot ${name} of`));
  await succeeds(await startTask(page, "Restore"));
  await expectRow(page, "seed", "default-branch");
  await expectRow(page, "later");
}

async function restoresTheOldestBackupFromItsMark(page) {
  await section(page, "Recovery").locator(".lane.backup i").first().click();
  assert.match(await confirm(page), /the writes since .* are lost/);
  await expectRow(page, "seed");
  await section(page, "Activity").getByText(/^from backup \w+/).waitFor();
}

async function restoresADeletedWorkloadFromTheOverview(page) {
  await runs(page, "backup create");
  await write(page, "last");
  await runs(page, "delete sts/db-0 pvc/database-db-0-0");
  await goTo(page, "");
  await section(page, "Deleted workloads").getByRole("row", { name: /default\/sts\/db-0 (29|30) d .*in the trash/ }).waitFor();
  const { deleted } = await agreesWithStatus(page, ["-A"]);
  assert.deepEqual(deleted.map(({ workload }) => workload), ["sts/db-0"]);
  await section(page, "Branches").getByRole("row", { name: /default-branch Ready/ }).waitFor();
  await fitsEveryScreen(page);
  await button(section(page, "Deleted workloads"), "Restore sts/db-0").click();
  await confirm(page);
  await expectRow(page, "last");
  await section(page, "Deleted workloads").waitFor({ state: "detached" });
}

async function restoresAWorkloadThatWasAppliedAgain(page) {
  const { metadata: { name }, apiVersion, kind, spec } = JSON.parse(await runs(page, "get sts/db-0 -o json"));
  await runs(page, "delete sts/db-0 pvc/database-db-0-0");
  await section(page, "Deleted workloads").getByText("in the trash").waitFor();
  await button(section(page, "Deleted workloads"), "Restore sts/db-0").click();
  await planOf(page);
  await create(page, "/apis/apps/v1/namespaces/default/statefulsets", { apiVersion, kind, metadata: { name }, spec });
  await expectRow(page, "seed");
  // The user has not seen a plan that replaces the new volume.
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("checkbox").click();
  await button(dialog, "Restore").click();
  await dialog.getByRole("alert").getByText("The plan has changed").waitFor();
  await button(dialog, "Cancel").click();
  await section(page, "Deleted workloads").getByText("it has started again without data").waitFor();
  await button(section(page, "Deleted workloads"), "Restore sts/db-0").click();
  await confirm(page);
  await expectRow(page, "last");
  await section(page, "Deleted workloads").waitFor({ state: "detached" });
}

async function countsAStoppedSetAndAnUnusedVolume(page) {
  await runs(page, "scale sts/db-1 --replicas=0");
  await runs(page, "delete deploy/app-2");
  const { workloadsWithData, deleted } = await agreesWithStatus(page, ["-A"]);
  // The two PVCs of the Deployment now count by themselves.
  assert.equal(workloadsWithData, 5);
  assert.deepEqual(deleted.map(({ workload, expires }) => [workload, expires]), [["deploy/app-2", null]]);
}

await runScenario([
  listsTheCopiesOfAYear, branchesFromAMoment, restoresTheOldestBackupFromItsMark, restoresADeletedWorkloadFromTheOverview,
  restoresAWorkloadThatWasAppliedAgain, countsAStoppedSetAndAnUnusedVolume,
]);
