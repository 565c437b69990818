import assert from "node:assert/strict";
import { test } from "node:test";

import { age, bytes, commandLine, localTimes, quantity, withoutEscapes } from "../../src/model/text.ts";

test("ages are short, and never negative", () => {
  const now = Date.parse("2026-01-03T00:00:00Z");
  const ages = ["2026-01-02T23:59:30Z", "2026-01-02T23:50:00Z", "2026-01-02T20:00:00Z", "2026-01-01T00:00:00Z",
    "2026-01-03T00:00:05Z", "nonsense"].map((from) => age(from, now));
  assert.deepEqual(ages, ["30 s", "10 min", "4 h", "2 d", "0 s", ""]);
});

test("quantities are parsed and sizes are formatted", () => {
  assert.deepEqual(["100m", "2", "10Gi", "1.5k", "1e3", "x", undefined].map(quantity),
    [0.1, 2, 10 * 2 ** 30, 1500, 1000, undefined, undefined]);
  assert.deepEqual([0, 1023, 1536, 10 * 2 ** 30].map(bytes), ["0 B", "1023 B", "1.5 KiB", "10 GiB"]);
});

test("displayed commands are shell-quoted", () => {
  assert.equal(commandLine(["scale", "sts/db", "--replicas=3"]), "scale sts/db --replicas=3");
  assert.equal(commandLine(["a", "it's; rm", "", "$(x)"]), `a 'it'\\''s; rm' '' '$(x)'`);
});

test("only ANSI escapes are stripped from logs", () => {
  assert.equal(withoutEscapes("\u001b[1;32mok\u001b[0m <b>\u001b]0;title\u0007\r\nx"), "ok <b>\nx");
});

test("the times in a plan are local", () => {
  const plan = "the writes since 2027-01-09 23:48:59 UTC are lost";
  assert.equal(localTimes(plan, "Europe/Berlin"), "the writes since 2027-01-10 00:48:59 CET are lost");
  assert.equal(localTimes(plan, "UTC"), plan);
});
