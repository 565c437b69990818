/** Builds the UI reproducibly into dist/. */

import { mkdir, readFile, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

const here = fileURLToPath(new URL(".", import.meta.url));
const at = (...names) => join(here, ...names);

/** Licences that permit redistribution if their text is included. */
const ALLOWED = new Set(["MIT", "ISC", "BSD-2-Clause", "BSD-3-Clause", "Apache-2.0"]);

/** Patches xterm.js to avoid inline styles, which the Content-Security-Policy blocks. See src/adopted-style.ts. */
const terminalStyles = {
  name: "terminal-styles",
  setup(building) {
    building.onLoad({ filter: /@xterm\/xterm\/lib\/xterm\.mjs$/ }, async ({ path }) => {
      let text = await readFile(path, "utf8");
      const replace = (what, by, times) => {
        const found = text.split(what);
        if (found.length !== times + 1) throw new Error(`${what}: found ${found.length - 1} times and not ${times}`);
        text = found.join(by);
      };
      replace('createElement("style")', 'createElement("adopted-style")', 3);
      replace('t.setAttribute("style",`${t.getAttribute("style")||""}${e};`)', "t.style.cssText+=`${e};`", 1);
      replace("//# sourceMappingURL=xterm.mjs.map", "", 1);
      return { contents: text, loader: "js" };
    });
  },
};

async function page() {
  const [flag, dir] = process.argv.slice(2);
  const out = flag === "--out" ? dir : at("dist");
  await rm(out, { recursive: true, force: true });
  await mkdir(out, { recursive: true });
  const common = {
    bundle: true, minify: true, format: "esm", target: "es2022", charset: "utf8", legalComments: "none", logLevel: "warning",
    absWorkingDir: here, jsx: "automatic", jsxImportSource: "preact", metafile: true, plugins: [terminalStyles],
  };
  const built = await Promise.all([
    build({ ...common, entryPoints: { app: "src/main.tsx" }, outdir: out }),
    build({ ...common, entryPoints: { terminal: "src/terminal.ts" }, outdir: out }),
    build({ ...common, entryPoints: { login: "src/login.ts" }, outdir: out, format: "iife" }),
  ]);
  for (const name of ["index.html", "icon.svg"]) await writeFile(join(out, name), await readFile(at("src", name)));
  await writeFile(join(out, "licences.txt"), await licences(built.flatMap(({ metafile }) => Object.keys(metafile.inputs))));
}

/** Returns the licence texts of the bundled dependencies. */
async function licences(inputs) {
  const names = inputs.map((path) => /^node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(path)?.[1]).filter(Boolean);
  const texts = [...new Set(names)].sort().map(async (name) => {
    const about = JSON.parse(await readFile(at("node_modules", name, "package.json"), "utf8"));
    const file = (await readdir(at("node_modules", name))).find((each) => /^licen[cs]e/i.test(each));
    if (file === undefined) throw new Error(`${name} has no licence file`);
    if (!ALLOWED.has(about.license)) throw new Error(`${name} is under ${about.license}, which is not an allowed licence`);
    return `${name} ${about.version}\n\n${(await readFile(at("node_modules", name, file), "utf8")).trim()}\n`;
  });
  const own = "This page is a part of stead, under the Apache License 2.0. It contains:\n";
  return [own, ...(await Promise.all(texts))].join(`\n${"-".repeat(72)}\n\n`);
}

await page();
