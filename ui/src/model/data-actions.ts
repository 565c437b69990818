/** Backups, snapshots and restores. Each runs a command, whose dry run is the plan and whose checks apply. */

import type { Permissions } from "../data/permissions.ts";
import type { Deleted, PastRestore, RestorePoint } from "../data/recovery.ts";
import { choice, DEFAULTS, type Action, type Field, type Values } from "./actions.ts";

const TASK = { ...DEFAULTS, isTask: true };
/** The properties of an action that runs `stead restore`. */
export const RESTORE = { ...TASK, verb: "Restore", dryRun: "--dry-run", prompts: true };
const REPLACES = "Replace the current data as the plan describes.";
const MODES = {
  inPlace: "Everything, in place", path: "One file or directory, in place", branch: "As a branch, with new passwords",
  copy: "As a copy, in another namespace",
};
/** The longest name of a namespace. */
const MAX_NAME = 63;

/** The subject of a restore. */
export interface Target {
  namespace: string;
  /** The argument of `stead restore`, such as `sts/db`. */
  workload: string;
}

/** The copy that the user has chosen. */
interface Source {
  title: string;
  fields: Field[];
  /** Returns the arguments that select it for `stead restore`. */
  args: (values: Values) => string[];
  /** Returns the value of `--at`, which is how `stead branch` selects it. */
  at?: (values: Values) => string;
  modes: (keyof typeof MODES)[];
}

/** Returns whether the commands for groups accept the argument. */
function isBuiltIn(workload: string): boolean {
  return /^(sts|deploy)\//.test(workload);
}

/** Backs up a namespace, which is the smallest unit of a backup. Without `repositories`, the server selects one. */
export function backUp(namespace: string, repositories: string[]): Action {
  const options = Object.fromEntries(repositories.map((name) => [name, name]));
  return {
    ...TASK, title: `Back up namespace ${namespace}`, verb: "Back up",
    fields: repositories.length > 0 ? [choice("repository", "Repository", options)] : [],
    args: ({ repository }) => ["backup", "create", ...(repository ? [repository] : []), "-n", namespace],
    notes: () => ["The backup has all volumes and objects of the namespace. Unchanged data is not stored again."],
  };
}

/** Takes a snapshot of a StatefulSet or a Deployment, or else of the PVC, if there is one. */
export function takeSnapshot({ namespace, workload }: Target, claim?: string): Action | undefined {
  const target = isBuiltIn(workload) ? workload : claim && `pvc/${claim}`;
  return target ? {
    ...TASK, title: `Take a snapshot of ${target}`, verb: "Take snapshot",
    args: () => ["volume", "snapshot", target, "-n", namespace],
    notes: () => ["A snapshot is stored with its volume, so it is not a backup."],
  } : undefined;
}

/** Returns the ways to use a copy of an existing workload that the user has the permissions for. */
function modesOf({ workload }: Target, permissions: Permissions): Source["modes"] {
  const hasPaths = (isBuiltIn(workload) || workload.startsWith("pvc/")) && permissions.has("runCommands");
  const hasBranches = isBuiltIn(workload) && permissions.has("createBranches");
  return ["inPlace", ...(hasPaths ? ["path" as const] : []), ...(hasBranches ? ["branch" as const] : []), "copy"];
}

/** Restores one copy. A deleted workload has no paths, and nothing to branch from. */
export function restorePoint(target: Target, point: RestorePoint, isDeleted: boolean, permissions: Permissions): Action {
  const { kind, name, time, note } = point;
  // A time selects only the snapshots and backups that `stead restore` would choose itself.
  const isSelectedByTime = (kind === "Snapshot" || kind === "Backup") && note === undefined;
  const modes = modesOf(target, isDeleted ? new Set() : permissions).filter((mode) => mode !== "branch" || isSelectedByTime);
  return restore(target, {
    title: `from ${kind.toLowerCase()} ${name}`, fields: [], args: () => [`--from=${name}`], at: () => time,
    modes: kind === "Standby" ? ["inPlace"] : modes,
  });
}

/** Restores the newest copy up to a time that the user enters. */
export function restoreToTime(target: Target, now: Date, permissions: Permissions): Action {
  const local = new Date(now.getTime() - now.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
  const at = ({ time = "" }: Values) => new Date(time).toJSON()?.replace(".000", "") ?? time;
  return restore(target, {
    title: "to a time", fields: [{ name: "time", label: "Use the newest copy up to", value: local, kind: "time" }],
    args: (values) => [`--at=${at(values)}`], at, modes: modesOf(target, permissions),
  });
}

/** Leaves the choice to `stead restore`, for a workload that is deleted or has lost a volume. */
export function restoreNewest(target: Target): Action {
  return restore(target, { title: "with its newest data", fields: [], args: () => [], modes: ["inPlace", "copy"] });
}

/** Runs the command that `stead status` prints for a deleted workload. */
export function restoreDeleted({ workload, arguments: args }: Deleted): Action {
  return { ...RESTORE, title: `Restore the deleted ${workload}`, args: () => args, dataLoss: () => REPLACES };
}

function restore({ namespace, workload }: Target, source: Source): Action {
  const nameField = (mode: string, label: string): Field => {
    const value = `${namespace.slice(0, MAX_NAME - mode.length - 1)}-${mode}`;
    return { name: mode, label, value, kind: "text", isShown: (values) => values["mode"] === mode };
  };
  const pathLabel = workload.startsWith("pvc/") ? "Path in the volume" : "Path in the container";
  const command = (values: Values) => {
    const { mode, path = "", branch = "", copy = "" } = values;
    if (mode === "branch") return ["branch", "create", branch, `--from=${workload}`, `--at=${source.at?.(values)}`];
    const destination = mode === "path" ? [`--path=${path}`] : mode === "copy" ? [`--to-namespace=${copy}`] : [];
    return ["restore", workload, ...source.args(values), ...destination];
  };
  return {
    ...RESTORE, title: `Restore ${workload} ${source.title}`,
    fields: [
      ...source.fields, choice("mode", "Restore", Object.fromEntries(source.modes.map((mode) => [mode, MODES[mode]]))),
      { ...nameField("path", pathLabel), value: "" }, nameField("branch", "Name of the branch"),
      nameField("copy", "Namespace of the copy"),
    ],
    args: (values) => [...command(values), "-n", namespace],
    dataLoss: ({ mode, copy }) => (mode === "branch" || (mode === "copy" && copy !== namespace) ? undefined : REPLACES),
  };
}

export function undoRestore({ namespace, workload }: Target, { name, paths }: PastRestore): Action {
  return {
    ...RESTORE, title: `Undo the restore of ${paths?.join(", ") ?? workload}`, verb: "Undo",
    args: () => ["restore", workload, `--undo=${name}`, "-n", namespace],
    dataLoss: () => REPLACES,
  };
}
