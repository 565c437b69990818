/** Aligns unevenly spaced samples on one time axis. */

import { groupBy } from "../data/objects.ts";
import type { Point, UsageHistories } from "../data/history.ts";
import { compareNames } from "./text.ts";

/** More series than this are drawn as their sum. */
const MAX_LINES = 5;
const INTERVALS = 360;

export type Metric = Exclude<keyof Point, "time">;

export interface Chart {
  /** Unix times in seconds. */
  at: number[];
  /** A value is null where nothing was measured. */
  lines: { name: string; values: (number | null)[] }[];
}

type Sample = readonly [time: number, value: number];

/** Returns a line for each name that has the metric, or nothing if there are no samples. */
export function chartOf({ items, stepSeconds }: UsageHistories, metric: Metric, intervals = INTERVALS): Chart | undefined {
  const series = [...groupBy(items, (item) => item.metadata.name)].map(([name, parts]) => {
    const samples = parts.flatMap(({ points = [], current }) => (current ? [...points, current] : points))
      .flatMap(({ time, [metric]: value }): Sample[] => (typeof value === "number" ? [[time, value]] : []));
    return { name, samples: samples.sort(([a], [b]) => a - b) };
  }).filter(({ samples }) => samples.length > 0).sort((a, b) => compareNames(a.name, b.name));
  if (series.length === 0) return undefined;
  const first = Math.min(...series.map(({ samples }) => samples[0]?.[0] ?? 0));
  const last = Math.max(...series.map(({ samples }) => samples.at(-1)?.[0] ?? 0));
  const step = Math.max(1, (last - first) / intervals);
  const indexOf = (time: number) => Math.round((time - first) / step);
  const at = Array.from({ length: indexOf(last) + 1 }, (_, index) => first + index * step);
  const lines = series.map(({ name, samples }) => ({ name, values: resample(samples, at.length, indexOf, 2 * stepSeconds) }));
  if (lines.length <= MAX_LINES) return { at, lines };
  const sums = at.map((_, index) => {
    const values = lines.flatMap((line) => line.values[index] ?? []);
    return values.length === 0 ? null : values.reduce((sum, value) => sum + value);
  });
  return { at, lines: [{ name: `Sum of ${lines.length}`, values: sums }] };
}

/** Keeps the peak of each interval, and interpolates between samples that are at most `maxGap` seconds apart. */
function resample(samples: Sample[], length: number, indexOf: (time: number) => number, maxGap: number): (number | null)[] {
  const values = new Array<number | null>(length).fill(null);
  samples.forEach(([time, value], position) => {
    const [previousTime, previous] = samples[position - 1] ?? [time, value];
    const [from, to] = [indexOf(previousTime), indexOf(time)];
    values[to] = Math.max(values[to] ?? value, value);
    if (time - previousTime > maxGap) return;
    for (let index = from + 1; index < to; index += 1) {
      values[index] = previous + (value - previous) * (index - from) / (to - from);
    }
  });
  return values;
}
