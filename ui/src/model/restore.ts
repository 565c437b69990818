/** The progress of restores. It comes from the Restore objects, so it includes those that a terminal started. */

import { newestFirst, type Restore } from "../data/objects.ts";
import type { Health } from "./health.ts";
import type { Scope } from "./volume.ts";

/** The label of each phase of a running restore, in order. */
export const STEPS: Record<string, string> = {
  Pending: "Check", Provisioning: "Create PVCs", Staging: "Copy data", Stopping: "Stop pods", Replacing: "Replace volumes",
  Starting: "Restore objects",
};
/** The time in milliseconds for which replaced data stays in the trash even on a full disk. */
const UNDO_PERIOD = 86_400_000;

/** Returns the running restore of a scope, or else its newest one of the last day. */
export function lastRestore({ target, claims }: Scope, restores: Iterable<Restore>, now: number): Restore | undefined {
  const own = newestFirst(restores).filter(({ spec, status }) => !spec?.dryRun && !spec?.rehearsal && !spec?.fromNamespace
    && (spec?.only?.includes(target) || status?.volumes?.some(({ claim }) => claims.includes(claim))));
  return own.find(isRunning)
    ?? own.find(({ metadata, status }) =>
      now - Date.parse(status?.lastTransitionTime ?? metadata.creationTimestamp ?? "") < UNDO_PERIOD);
}

export function restoreHealth({ status }: Restore): Health {
  if (status?.phase === "Completed") return { state: "ready", label: "Restored" };
  if (status?.phase === "Failed") return { state: "failed", label: "Restore failed", detail: status.message };
  return { state: "starting", label: "Restoring", detail: status?.message || status?.progress };
}

export function isRunning(restore: Restore): boolean {
  return restoreHealth(restore).state === "starting";
}

export function restoreSource({ spec, status }: Restore): string {
  return spec?.undo ? "the trash" : spec?.snapshots?.length ? "a snapshot" : `backup ${status?.backup ?? spec?.backup ?? ""}`;
}

export function canUndo({ status }: Restore): boolean {
  return status?.phase === "Completed" && Boolean(status.volumes?.some(({ hadData }) => hadData) || status.reverted?.length);
}
