/** The progress of restores. It comes from the Restore objects, so it includes those that a terminal started. */

import { newestFirst, type Restore } from "../data/objects.ts";
import type { RestorePoints } from "../data/recovery.ts";
import type { Health } from "./health.ts";

/** The label of each phase of a running restore, in order. */
export const STEPS: Record<string, string> = {
  Pending: "Check", Provisioning: "Create PVCs", Staging: "Copy data", Stopping: "Stop pods", Replacing: "Replace volumes",
  Starting: "Restore objects",
};
/** The time in milliseconds for which the result of a restore is shown. */
const RESULT_PERIOD = 86_400_000;

/** Returns the running restore of a workload, or else its newest one of the last day. */
export function lastRestore(
  { workload, claims }: Pick<RestorePoints, "workload" | "claims">, restores: Iterable<Restore>, now: number,
): Restore | undefined {
  const own = newestFirst(restores).filter(({ spec, status }) =>
    !spec?.dryRun && !spec?.rehearsal && !spec?.branch && !spec?.fromNamespace
    && (spec?.only?.includes(workload) || status?.volumes?.some(({ claim }) => claims.includes(claim))));
  return own.find(isRunning)
    ?? own.find(({ metadata, status }) =>
      now - Date.parse(status?.lastTransitionTime ?? metadata.creationTimestamp ?? "") < RESULT_PERIOD);
}

export function restoreHealth({ status }: Restore): Health {
  if (status?.phase === "Completed") return { state: "ready", label: "Restored" };
  if (status?.phase === "Failed") return { state: "failed", label: "Restore failed", detail: status.message };
  return { state: "starting", label: "Restoring", detail: status?.message || status?.progress };
}

function isRunning(restore: Restore): boolean {
  return restoreHealth(restore).state === "starting";
}
