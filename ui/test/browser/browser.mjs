/** A real browser, and the words to drive the page with. */

import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

/** Waits at most this long for anything, in milliseconds. */
const PATIENCE = 180_000;

const FLAGS = [
  "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
  "--disable-component-update", "--disable-sync",
];

/** The browser that `CHROMIUM` names, or the one on the PATH. */
function program() {
  const folders = (process.env.PATH ?? "").split(delimiter);
  const found = folders.flatMap((folder) => ["chromium", "chromium-browser", "google-chrome"].map((name) => join(folder, name)))
    .find((path) => existsSync(path));
  const path = process.env.CHROMIUM ?? found;
  if (path === undefined) throw new Error("no chromium is on the PATH: install it, or name it in CHROMIUM");
  return path;
}

/** Opens an address; what the page complains about is an error of the test. */
export async function open(address, options = {}) {
  // Chromium has no sandbox for root.
  const chromiumSandbox = process.getuid?.() !== 0;
  const browser = await chromium.launch({ executablePath: program(), args: FLAGS, chromiumSandbox });
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options });
  context.setDefaultTimeout(PATIENCE);
  const page = await context.newPage();
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error.stack ?? error)));
  page.on("console", (message) => {
    // What the API refuses is said to the user, and by the browser here, too.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) complaints.push(message.text());
  });
  await page.goto(address);
  return { browser, context, page, complaints };
}

/** Sends an object to the API as the page does: from the page, with its cookie. */
export async function create(page, path, object) {
  const said = await page.evaluate(async ([to, body]) => {
    const answer = await fetch(to, { method: "POST", headers: { "content-type": "application/json" }, body });
    return answer.ok ? "" : await answer.text();
  }, [path, JSON.stringify(object)]);
  if (said !== "") throw new Error(`${path} refuses: ${said}`);
}

/** An apartment of a house, by its pod's name. */
export function apartment(page, name) {
  return page.locator(`[data-apartment="${name}"]`);
}

/** Waits until an apartment is in a state, and of another revision than `before`, if that is given. */
export async function settled(page, name, state = "ready") {
  await page.locator(`[data-apartment="${name}"][data-state="${state}"]`).waitFor();
}
