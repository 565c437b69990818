/** The time line of a workload: its copies, with its updates and restores between them. */

import type { RecordedEntry } from "../data/history.ts";
import type { PastRestore, RestorePoint, RestorePoints } from "../data/recovery.ts";

/** The label of each lane of the time line, from the top. */
export const LANES = {
  Update: "Update", Restore: "Restore", Standby: "Standby", Volume: "Former data", Snapshot: "Snapshot", Backup: "Backup",
};
/** The start of the timeline's entry for a changed pod template. */
const ROLLOUT = "rollout started: ";

export interface Moment {
  lane: keyof typeof LANES;
  /** The time in milliseconds. */
  time: number;
  name: string;
  detail: string;
  point?: RestorePoint;
  restore?: PastRestore;
}

function sentences(parts: (string | false | undefined)[]): string {
  return parts.flatMap((part) => (part ? `${part.charAt(0).toUpperCase()}${part.slice(1)}.` : [])).join(" ");
}

function ofPoint(point: RestorePoint): Moment {
  const { kind, name, time, isDefault, isBeforeUpdate, note } = point;
  const detail = sentences([isDefault && "the default of stead restore", isBeforeUpdate && "taken before an update", note]);
  return { lane: kind, time: Date.parse(time), name, detail, point };
}

function ofRestore(restore: PastRestore): Moment {
  const { name, time, paths, source } = restore;
  const detail = `Restored ${paths ? `${paths.join(", ")} ` : ""}from ${source}.`;
  return { lane: "Restore", time: Date.parse(time), name, detail, restore };
}

/** Returns the newest first. The copies keep the server's order, which a wrong clock does not change. */
export function momentsOf({ items, restores }: Pick<RestorePoints, "items" | "restores">, timeline: RecordedEntry[]): Moment[] {
  const updates = timeline.filter(({ what }) => what.startsWith(ROLLOUT)).map(({ time, what, user }): Moment =>
    ({ lane: "Update", time: Date.parse(time), name: user ? `by ${user}` : "", detail: what.slice(ROLLOUT.length) }));
  const moments = items.map(ofPoint);
  for (const event of [...updates, ...restores.map(ofRestore).reverse()]) {
    // The times of restores have whole seconds.
    const place = moments.findIndex(({ time }) => Math.floor(time / 1000) <= Math.floor(event.time / 1000));
    moments.splice(place < 0 ? moments.length : place, 0, event);
  }
  return moments;
}

const UNITS: [string, number, number[]][] = [
  ["min", 60_000, [1, 5, 15]], ["h", 3_600_000, [1, 3, 6]], ["d", 86_400_000, [1, 2, 7, 15, 30, 90]],
];
const MAX_INTERVALS = 4;

/** Returns a round span of at least `age` milliseconds, and evenly spaced labels from its start until now. */
export function timeAxis(age: number): { span: number; labels: string[] } {
  const year = 365 * 86_400_000;
  const steps = UNITS.flatMap(([unit, length, counts]) => counts.map((count) => ({ unit, length, count })));
  const { unit, length, count } = steps.find((step) => step.length * step.count * MAX_INTERVALS >= age)
    ?? { unit: "y", length: year, count: Math.ceil(age / year / MAX_INTERVALS) };
  const intervals = Math.max(1, Math.ceil(age / length / count));
  const labels = Array.from({ length: intervals }, (_, index) => `${(intervals - index) * count} ${unit} ago`);
  return { span: intervals * count * length, labels: [...labels, "now"] };
}
