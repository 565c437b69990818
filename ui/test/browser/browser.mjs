/** Playwright utilities for the browser tests. */

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

/** The timeout of every browser operation, in milliseconds. */
const TIMEOUT = 180_000;
const MAX_TAB_STOPS = 100;

const FLAGS = [
  "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
  "--disable-component-update", "--disable-sync",
];

/** Returns `$CHROMIUM`, or the browser found on the PATH. */
function program() {
  const dirs = (process.env.PATH ?? "").split(delimiter);
  const found = dirs.flatMap((dir) => ["chromium", "chromium-browser", "google-chrome"].map((name) => join(dir, name)))
    .find((path) => existsSync(path));
  const path = process.env.CHROMIUM ?? found;
  if (path === undefined) throw new Error("chromium is not on the PATH: install it, or set CHROMIUM");
  return path;
}

/** Opens a URL and collects page errors for the test to check. */
export async function open(address, options = {}) {
  // Chromium has no sandbox for root.
  const chromiumSandbox = process.getuid?.() !== 0;
  const browser = await chromium.launch({ executablePath: program(), args: FLAGS, chromiumSandbox });
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options });
  context.setDefaultTimeout(TIMEOUT);
  const page = await context.newPage();
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error.stack ?? error)));
  page.on("console", (message) => {
    // Chromium logs failed API requests, which the UI already handles, and the attempts to reach a pod that is starting.
    const isExpected = /^(Failed to load resource|WebSocket connection to '\S+\/exec\?)/.test(message.text());
    if (message.type() === "error" && !isExpected) errors.push(message.text());
  });
  if (address !== undefined) await page.goto(address);
  return { browser, context, page, errors };
}

/** Sends an API request from the page, using its session cookie, and returns the response. */
export function send(page, method, path, object) {
  const headers = { "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json" };
  return page.evaluate(async ([to, init]) => {
    const response = await fetch(to, init);
    if (!response.ok) throw new Error(`${to} failed: ${await response.text()}`);
    return response.json();
  }, [path, { method, headers, body: JSON.stringify(object) }]);
}

export function create(page, path, object) {
  return send(page, "POST", path, object);
}

/** Moves to an element with the Tab key, once it is enabled, and presses a key there. */
export async function press(target, key = "Enter") {
  const page = target.page();
  await target.and(page.locator(":not(:disabled)")).waitFor();
  for (let stops = 0; stops < MAX_TAB_STOPS; stops += 1) {
    const step = await target.evaluate((element) => element !== document.activeElement
      && (document.activeElement.compareDocumentPosition(element) & Node.DOCUMENT_POSITION_FOLLOWING ? "Tab" : "Shift+Tab"));
    await page.keyboard.press(step || key);
    if (!step) return;
  }
  assert.fail(`the keyboard does not reach ${target}`);
}

export function button(parent, name) {
  return parent.getByRole("button", { name, exact: true });
}

/** Submits the open dialog by keyboard, and returns the task that it has started. */
export async function startTask(page, verb) {
  const [response] = await Promise.all([
    page.waitForResponse((each) => each.url().endsWith("/stead/tasks") && each.request().method() === "POST"),
    press(button(page.getByRole("dialog"), verb)),
  ]);
  assert.ok(response.ok(), await response.text());
  const task = page.locator(`#task-${(await response.json()).id}`);
  await task.locator("summary:focus").waitFor();
  return task;
}

/** Waits for the dry run of a restore in place, confirms it by keyboard, and returns its task. */
export async function confirmRestore(page) {
  const dialog = page.getByRole("dialog");
  assert.match(await dialog.getByRole("status").filter({ hasNotText: "Checking" }).innerText(), /moves to the trash/);
  assert.ok(await button(dialog, "Restore").isDisabled(), "a restore needs confirmation");
  await press(dialog.getByRole("checkbox"), "Space");
  return startTask(page, "Restore");
}

/** Waits until a task has ended, and fails unless it has succeeded. */
export async function succeeds(task) {
  const result = await task.locator("summary .status", { hasNotText: "Running" }).innerText();
  assert.equal(result, "Done", await task.textContent());
}

/** Locates a replica's row by pod name. */
export function replica(page, name) {
  return page.locator(`[data-replica="${name}"]`);
}

/** Waits until a replica is in `state`. */
export async function settled(page, name, state = "ready") {
  await page.locator(`[data-replica="${name}"][data-state="${state}"]`).waitFor();
}

/** Checks accessible names, roles and contrast with axe-core. Saves a screenshot in `$STEAD_SCREENSHOTS`, if it is set. */
export async function isAccessible(page) {
  const dir = process.env.STEAD_SCREENSHOTS;
  if (dir) await page.screenshot({ path: join(dir, `${Date.now()}.png`), fullPage: true });
  await page.evaluate(await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8"));
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
  const found = violations.flatMap(({ help, nodes }) => nodes.map(({ html }) => `${help}: ${html}`));
  assert.deepEqual(found, []);
}

/** Runs steps with the URL on the command line. A failure prints the page and saves a screenshot. */
export async function runScenario(steps, { logIn = true } = {}) {
  const address = process.argv[2];
  if (address === undefined) throw new Error("usage: node SCENARIO ADDRESS");
  const { browser, page, errors } = await open(logIn ? address : undefined);
  try {
    for (const step of steps) {
      const start = performance.now();
      await step(page, address);
      console.log(`${step.name}: ${((performance.now() - start) / 1000).toFixed(1)} s`);
    }
    assert.deepEqual(errors, []);
  } catch (error) {
    console.error(String(error));
    await page.screenshot({ path: `${process.env.STEAD_TEST_ROOT ?? "."}/page.png` });
    console.error(`page content:\n${await page.locator("body").innerText()}\n${errors.join("\n")}`);
    throw error;
  } finally {
    await browser.close();
  }
}

/** Locates a section by its title. */
export function section(page, name) {
  return page.getByRole("region", { name, exact: true });
}
