/** The sources, paths and actions of the file browser. */

import type { FileLocation } from "../data/files.ts";
import type { Task } from "../data/tasks.ts";
import { DEFAULTS, type Action } from "./actions.ts";
import { clock } from "./text.ts";
import { ROLES, type VolumeCopy } from "./volume.ts";

const RESTORE = { ...DEFAULTS, isTask: true, hasDryRun: true };

/** Returns the value of `--from` and the label of each place that can be browsed. A standby copy changes while it is read. */
export function sourcesOf(copies: VolumeCopy[]): { from: string; label: string }[] {
  return copies.filter(({ role }) => role !== "standby").map(({ role, name, time }) =>
    (role === "live" ? { from: "", label: "Live volume" } : { from: name, label: `${ROLES[role]} of ${clock(time)} · ${name}` }));
}

/** Returns the directories from the root to `path`. */
export function trailOf(path: string): { name: string; path: string }[] {
  const names = path.split("/").filter(Boolean);
  return names.map((name, index) => ({ name, path: `/${names.slice(0, index + 1).join("/")}` }));
}

export function restorePath({ namespace, claim, path, from }: FileLocation): Action {
  return {
    ...RESTORE, title: `Restore ${path}`, verb: "Restore",
    args: () => ["restore", `pvc/${claim}`, "--path", path, `--from=${from}`, "-n", namespace],
    notes: () => [`This changes only ${claim}, and not the volumes of other replicas.`],
    dataLoss: () => "Replace the current files of these names. They are kept for at least a day, for an undo.",
  };
}

/** Returns the action that reverses a task, if that has restored a path. */
export function undoOfTask({ arguments: args, exitCode }: Pick<Task, "arguments" | "exitCode">): Action | undefined {
  const [verb, target = "", flag, path = "", from, , namespace = ""] = args;
  if (exitCode !== 0 || verb !== "restore" || flag !== "--path" || from === "--undo") return undefined;
  return {
    ...RESTORE, title: `Undo the restore of ${path}`, verb: "Undo",
    args: () => ["restore", target, "--path", path, "--undo", "-n", namespace],
    dataLoss: () => "Put back the files that the last restore of this path replaced, and set aside those that it added.",
  };
}
