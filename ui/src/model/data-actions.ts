/** Backups, snapshots and restores. Each runs the command of that name, so the command's own checks apply. */

import type { Snapshot } from "../data/objects.ts";
import { choice, DEFAULTS, type Action, type Values } from "./actions.ts";
import { clock, listed } from "./text.ts";
import type { Scope, VolumeCopy } from "./volume.ts";

const TASK = { ...DEFAULTS, isTask: true };
const RESTORE = { ...TASK, verb: "Restore", hasDryRun: true };
const IN_PLACE = "In place, replacing the current data";

function isCopy(values: Values): boolean {
  return values["mode"] === "copy";
}

function hasGroupSnapshots({ target }: Scope): boolean {
  return /^(sts|deploy)\//.test(target);
}

function coverage({ target, claims }: Scope): string[] {
  return claims.length > 1 ? [`This covers all volumes of ${target}, so that they stay consistent: ${listed(claims)}.`] : [];
}

function discards(since: string): string {
  return `Stop the pods and discard the changes since ${since}. The current data stays in the trash for 30 days.`;
}

/** Backs up a namespace, which is the smallest unit of a backup. Without `repositories`, the server selects one. */
export function backUp(namespace: string, repositories: string[]): Action {
  const options = Object.fromEntries(repositories.map((name) => [name, name]));
  return {
    ...TASK, title: `Back up namespace ${namespace}`, verb: "Back up",
    fields: repositories.length > 0 ? [choice("repository", "Repository", options)] : [],
    args: ({ repository }) => ["backup", "create", ...(repository ? [repository] : []), "-n", namespace],
    notes: () => [
      "The backup has all volumes and objects of the namespace. Unchanged data is not stored again.",
      ...(repositories.length > 0 ? []
        : ["It needs a repository, which an administrator adds in a terminal: stead backup create --init LOCATION"]),
    ],
  };
}

export function takeSnapshot(scope: Scope, claim: string): Action {
  const target = hasGroupSnapshots(scope) ? scope.target : `pvc/${claim}`;
  return {
    ...TASK, title: `Take a snapshot of ${target}`, verb: "Take snapshot",
    args: () => ["volume", "snapshot", target, "-n", scope.namespace],
    notes: () => [
      ...(hasGroupSnapshots(scope) ? coverage(scope) : []),
      "A snapshot is stored with its volume, so it is not a backup.",
    ],
  };
}

export function restoreBackup(scope: Scope, { name, location, time }: Pick<VolumeCopy, "name" | "location" | "time">): Action {
  const { namespace, target } = scope;
  return {
    ...RESTORE, title: `Restore ${target} from backup ${name}`,
    fields: [
      choice("mode", "Destination", { inPlace: IN_PLACE, copy: "As a copy, in another namespace" }),
      { name: "to", label: "Namespace of the copy", value: `${namespace.slice(0, 58)}-copy`, kind: "text", isShown: isCopy },
    ],
    args: (values) => [
      "backup", "restore", location, name, "--only", target, ...(isCopy(values) ? [`--to-namespace=${values["to"]}`] : []),
      "-n", namespace,
    ],
    notes: (values) => (isCopy(values) ? ["The original is unchanged. The copy cannot connect beyond its namespace."] : []),
    dataLoss: (values) => (isCopy(values) && values["to"] !== namespace ? undefined : discards(clock(time))),
  };
}

/** Offers a restore in place only if the snapshot covers the whole scope. */
export function restoreSnapshot(scope: Scope, claim: string, { metadata }: Snapshot, time: number): Action {
  const group = metadata.labels?.["stead.dev/group-snapshot"];
  const isWhole = (group !== undefined && hasGroupSnapshots(scope)) || scope.claims.every((other) => other === claim);
  return {
    ...RESTORE, title: `Restore snapshot ${group ?? metadata.name}`,
    fields: [
      choice("mode", "Destination", { ...(isWhole && { inPlace: IN_PLACE }), copy: "As a copy, in a new PVC" }),
      { name: "to", label: "Name of the new PVC", value: `${claim}-copy`, kind: "text", isShown: isCopy },
    ],
    args: (values) => [
      ...(isCopy(values) ? ["volume", "restore", metadata.name, values["to"] ?? ""]
        : ["restore", scope.target, `--from=${group ?? metadata.name}`]),
      "-n", scope.namespace,
    ],
    notes: (values) => {
      if (isWhole) return isCopy(values) ? [`${claim} is unchanged.`] : [];
      return [`This snapshot lacks the other volumes of ${scope.target}, so it is restored only as a copy.`];
    },
    dataLoss: (values) => (isCopy(values) ? undefined : discards(clock(time))),
  };
}

export function undoRestore(namespace: string, restore: string): Action {
  return {
    ...RESTORE, title: `Undo ${restore}`,
    args: () => ["backup", "restore", "--undo", restore, "-n", namespace],
    notes: () => ["This brings back all volumes and objects that the restore replaced."],
    dataLoss: () => discards("that restore"),
  };
}

/** Returns the action that restores a copy, if the API has one. */
export function restoreCopy(scope: Scope, claim: string, copy: VolumeCopy): Action | undefined {
  if (copy.role === "backup") return restoreBackup(scope, copy);
  if (copy.snapshot) return restoreSnapshot(scope, claim, copy.snapshot, copy.time);
  return copy.role === "trash" && copy.replacedBy ? undoRestore(scope.namespace, copy.replacedBy) : undefined;
}
