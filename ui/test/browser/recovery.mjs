/** Utilities for the scenarios that change data and check it. */

import assert from "node:assert/strict";

import { button, create, isAccessible, press, section, startTask, succeeds } from "./browser.mjs";

/** The time for which a check is repeated, in milliseconds. */
const DEADLINE = 120_000;
const CHECK_INTERVAL = 200;

/** Repeats a check until it passes, and otherwise throws its last failure. */
export async function eventually(check) {
  const end = Date.now() + DEADLINE;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, CHECK_INTERVAL));
  }
}

/** Runs a stead command with the user's credentials, and returns its output. */
export async function runs(page, line) {
  const { exitCode, stdout, stderr } = await create(page, "/stead/run", { arguments: line.split(" ") });
  assert.equal(exitCode, 0, stderr);
  return stdout;
}

/** Runs a shell command in each pod, and returns the outputs. A pod that is not running has none. */
export function inPods(page, namespace, pods, script) {
  const query = new URLSearchParams([["stdout", "true"], ...["sh", "-c", script].map((word) => ["command", word])]);
  return Promise.all(pods.map((pod) => page.evaluate((path) => new Promise((resolve) => {
    const socket = new WebSocket(`ws://${location.host}${path}`, "v4.channel.k8s.io");
    const frames = [];
    socket.binaryType = "arraybuffer";
    socket.onmessage = ({ data }) => frames.push(new TextDecoder().decode(data));
    socket.onclose = () => resolve(frames.flatMap((frame) => (frame[0] === "\x01" ? frame.slice(1) : [])).join("").trim());
  }), `/api/v1/namespaces/${namespace}/pods/${pod}/exec?${query}`)));
}

/** Waits until the pods are Ready, and a shell command prints the same words in each. */
export function expectInPods(page, namespace, pods, script, expected) {
  return eventually(async () => {
    assert.doesNotMatch(await runs(page, `get pod ${pods.join(" ")} -n ${namespace}`), / 0\/|Terminating/);
    assert.deepEqual(await inPods(page, namespace, pods, `echo $(${script})`), pods.map(() => expected));
  });
}

export function goTo(page, hash) {
  return page.goto(new URL(`/#/${hash}`, page.url()).href);
}

export async function type(field, text) {
  await press(field, "Control+A");
  await field.page().keyboard.type(text);
}

/** Locates the buttons of the recovery view whose names start with a text, newest first. */
export function recovery(page, prefix) {
  return button(section(page, "Recovery"), new RegExp(`^${prefix}`));
}

/** Waits for the plan of the open dialog, and returns it. */
export async function planOf(page) {
  const plan = await page.getByRole("dialog").getByRole("status").filter({ hasNotText: "Checking" }).innerText();
  assert.doesNotMatch(plan, /The dry run failed/);
  return plan;
}

/** Confirms the plan of the open dialog, submits it, and waits for its task. Returns the plan. */
export async function confirm(page, verb = "Restore") {
  const plan = await planOf(page);
  await press(page.getByRole("dialog").getByRole("checkbox"), "Space");
  await succeeds(await startTask(page, verb));
  return plan;
}

/** Waits until the overview has the counts of `stead status`, and returns that. */
export async function agreesWithStatus(page, flags) {
  await goTo(page, "");
  return eventually(async () => {
    const status = JSON.parse((await create(page, "/stead/run", { arguments: ["status", ...flags, "-o", "json"] })).stdout);
    const headings = await page.getByRole("heading", { level: 2 }).allTextContents();
    const numbers = (title) => headings.find((text) => text.startsWith(title))?.match(/\d+/g)?.map(Number);
    assert.deepEqual(numbers("Backups") ?? [0, 0], [status.backedUp, status.workloadsWithData]);
    assert.deepEqual(numbers("Findings"), [status.findings.length]);
    assert.deepEqual(numbers("Deleted workloads") ?? [0], [status.deleted.length]);
    return status;
  });
}

/** Checks the page in both colour schemes, and on a narrow screen. */
export async function fitsEveryScreen(page) {
  const size = page.viewportSize();
  await isAccessible(page);
  await page.setViewportSize({ width: 380, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  await eventually(async () => assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 380));
  await isAccessible(page);
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(size);
}
