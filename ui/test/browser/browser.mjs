/** Playwright utilities for the browser tests. */

import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

/** The timeout of every browser operation, in milliseconds. */
const TIMEOUT = 180_000;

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
    // Chromium logs failed API requests, which the UI already handles.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) errors.push(message.text());
  });
  await page.goto(address);
  return { browser, context, page, errors };
}

/** Creates an API object from the page, using its session cookie. */
export async function create(page, path, object) {
  const output = await page.evaluate(async ([to, body]) => {
    const response = await fetch(to, { method: "POST", headers: { "content-type": "application/json" }, body });
    return response.ok ? "" : await response.text();
  }, [path, JSON.stringify(object)]);
  if (output !== "") throw new Error(`${path} failed: ${output}`);
}

/** Locates a replica's row by pod name. */
export function replica(page, name) {
  return page.locator(`[data-replica="${name}"]`);
}

/** Waits until a replica is in `state`. */
export async function settled(page, name, state = "ready") {
  await page.locator(`[data-replica="${name}"][data-state="${state}"]`).waitFor();
}
