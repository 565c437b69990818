import assert from "node:assert/strict";
import { test } from "node:test";

import { chartOf } from "../../src/model/chart.ts";

/** Returns the lines for pods with the given CPU usage by time. */
function lines(intervals: number, ...pods: Record<number, number>[]) {
  const items = pods.map((samples, index) => ({
    metadata: { name: `db-${index}` }, points: Object.entries(samples).map(([time, cpu]) => ({ time: Number(time), cpu })),
  }));
  return chartOf({ stepSeconds: 10, items }, "cpu", intervals)?.lines.map(({ values }) => values);
}

test("lines share one time axis, and an outage is a gap", () => {
  assert.deepEqual(lines(5, { 0: 0, 20: 2, 50: 5 }, { 40: 7, 50: 8 }),
    [[0, 1, 2, null, null, 5], [null, null, null, null, 7, 8]]);
});

test("a short peak survives resampling", () => {
  assert.deepEqual(lines(1, { 0: 1, 10: 9, 20: 1, 100: 2 }), [[9, 2]]);
});

test("many series are summed, and no samples give no chart", () => {
  assert.deepEqual(lines(1, ...Array.from({ length: 6 }, () => ({ 0: 1, 10: 2 }))), [[6, 12]]);
  assert.equal(lines(1, {}), undefined);
});
