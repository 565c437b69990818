/** Restores the newest backup of a PVC in place, by keyboard: `node restore.mjs ADDRESS NAMESPACE PVC`. */

import { button, confirmRestore, press, runScenario, section, succeeds } from "./browser.mjs";

const [namespace, claim] = process.argv.slice(3);

async function restoresTheNewestBackup(page, address) {
  await page.goto(new URL(`/#/${namespace}/pvc/${claim}`, address).href);
  await press(button(section(page, "Recovery"), /^Restore backup/).first());
  await succeeds(await confirmRestore(page));
}

await runScenario([restoresTheNewestBackup]);
