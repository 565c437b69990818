/** Reads what `stead restore` can bring back, and the repositories for new backups. */

import type { KubeObject } from "./objects.ts";
import { requestJson, run } from "./server.ts";
import { STEAD_API } from "./watch.ts";

/** A state of a workload, with one copy of each PVC. */
export interface RestorePoint {
  kind: "Backup" | "Snapshot" | "Volume" | "Standby";
  /** The value of `--from`. */
  name: string;
  time: string;
  /** The place of each PVC's copy. */
  copies: Record<string, string>;
  isDefault: boolean;
  isUsable: boolean;
  isBeforeUpdate: boolean;
  /** The reason why it cannot be used, or is used only if the user names it. */
  note?: string;
}

export interface PastRestore {
  /** The value of `--undo`. */
  name: string;
  time: string;
  source: string;
  /** Absent if it has replaced whole volumes. */
  paths?: string[];
  canUndo: boolean;
}

/** The output of `stead restore --list -o json`. */
export interface RestorePoints {
  /** The argument of `stead restore`. For a PVC, it is the workload that writes to it. */
  workload: string;
  claims: string[];
  isDeleted: boolean;
  hasLostData: boolean;
  items: RestorePoint[];
  restores: PastRestore[];
  warnings: string[];
}

/** An item of `deleted` in `stead status -o json`. */
export interface Deleted {
  namespace: string;
  workload: string;
  expires: string | null;
  description: string;
  /** The arguments of the command that brings it back. */
  arguments: string[];
}

export interface DeletedList {
  items: Deleted[];
  /** The reasons for which it may be incomplete. */
  warnings: string[];
}

export function listArguments(namespace: string, workload: string): string[] {
  return ["restore", workload, "--list", "-n", namespace];
}

export async function fetchRestorePoints(namespace: string, workload: string): Promise<RestorePoints> {
  return JSON.parse((await run([...listArguments(namespace, workload), "-o", "json"])).stdout) as RestorePoints;
}

export async function fetchDeleted(namespace: string | undefined): Promise<DeletedList> {
  const scope = namespace === undefined ? "" : `/namespaces/${encodeURIComponent(namespace)}`;
  return requestJson<DeletedList>(`${STEAD_API}${scope}/volumecopies?deleted=true`);
}

/** Returns the names of the repositories that a namespace may use. */
export async function fetchRepositories(namespace: string): Promise<string[]> {
  type Repository = KubeObject & { spec?: { namespaces?: string[] } };
  const { items } = await requestJson<{ items: Repository[] }>(`${STEAD_API}/backuprepositories`);
  return items.filter(({ spec }) => !spec?.namespaces?.length || [...spec.namespaces, "kube-system"].includes(namespace))
    .map(({ metadata }) => metadata.name);
}
