/** A StatefulSet's last complete backup. */

import type { KubeObject } from "../data/objects.ts";

export interface LastBackup {
  id: string;
  time: string;
}

/** Reads the annotation that a complete backup leaves. One that was copied from another set is ignored. */
export function lastBackup({ metadata }: KubeObject): LastBackup | undefined {
  try {
    const { uid, id, time } = JSON.parse(metadata.annotations?.["stead.dev/last-backup"] ?? "{}") as Record<string, unknown>;
    return uid === metadata.uid && typeof id === "string" && typeof time === "string" ? { id, time } : undefined;
  } catch {
    return undefined;
  }
}
