/** The paths and actions of the file browser. */

import type { FileLocation } from "../data/files.ts";
import type { Action } from "./actions.ts";
import { RESTORE } from "./data-actions.ts";

/** Returns the directories from the root to `path`. */
export function trailOf(path: string): { name: string; path: string }[] {
  const names = path.split("/").filter(Boolean);
  return names.map((name, index) => ({ name, path: `/${names.slice(0, index + 1).join("/")}` }));
}

export function restorePath({ namespace, claim, path, from }: FileLocation): Action {
  return {
    ...RESTORE, title: `Restore ${path}`,
    args: () => ["restore", `pvc/${claim}`, "--path", path, `--from=${from}`, "-n", namespace],
    notes: () => [`This changes only ${claim}, and not the volumes of other replicas.`],
    dataLoss: () => "Replace the current files as the plan describes.",
  };
}
