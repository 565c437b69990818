/** The copies of a PVC, and the other PVCs that must be restored together with it. */

import { controllerOf, newestFirst, type Claim, type Restore, type Snapshot } from "../data/objects.ts";
import { isClaimOf } from "../data/store.ts";
import type { ListedCopy, Role } from "../data/volumes.ts";
import { refOf } from "./actions.ts";
import type { Health } from "./health.ts";
import { claimsOf, onlyReads } from "./pod.ts";
import { isRunning } from "./restore.ts";
import type { Workload } from "./workload.ts";

export const ROLES: Record<Role, string> = {
  live: "Live", standby: "Standby", snapshot: "Snapshot", backup: "Backup", trash: "Trash", superseded: "Superseded",
};

/** The unit of a restore. Restoring only one replica of a database would leave it behind its peers. */
export interface Scope {
  namespace: string;
  /** The value of `--only`, such as `sts/db`. */
  target: string;
  /** The PVCs that the target is known to cover. */
  claims: string[];
}

export function usesClaim({ type, object, template, pods }: Workload, claim: string): boolean {
  return (type === "statefulset" && object !== undefined && isClaimOf(object, claim))
    || [template ?? {}, ...pods].some((pod) => claimsOf(pod).includes(claim));
}

/** Returns the scope of a workload, unless `--only` cannot select its kind. */
export function workloadScope(workload: Workload, all: Map<string, Claim>): Scope | undefined {
  const { namespace, type, kind, name } = workload;
  const claims = [...all.keys()].filter((claim) => usesClaim(workload, claim));
  if (type === "statefulset" || type === "deployment") return { namespace, target: refOf(kind, name), claims };
  // The group of a custom resource has a dot.
  return type.split(".").length > 2 ? { namespace, target: `${type}/${name}`, claims } : undefined;
}

/**
 * Returns the widest scope whose restore covers a PVC, which that of a reader does not. It does not depend on pods, because a
 * broken database may have none.
 */
export function claimScope(namespace: string, claim: string, workloads: Workload[], all: Map<string, Claim>): Scope {
  const writers = workloads.filter((each) => usesClaim(each, claim)
    && ![each.template ?? {}, ...each.pods].some((pod) => onlyReads(pod, claim)));
  const scopes = writers.flatMap((each) => workloadScope(each, all) ?? []);
  const object = all.get(claim);
  const owner = object && controllerOf(object);
  const group = owner?.apiVersion?.split("/")[0];
  if (owner && group?.includes(".")) {
    const claims = [...all].filter(([, other]) => controllerOf(other)?.uid === owner.uid).map(([name]) => name);
    scopes.push({ namespace, target: `${owner.kind.toLowerCase()}.${group}/${owner.name}`, claims });
  }
  return scopes.sort((a, b) => b.claims.length - a.claims.length)[0] ?? { namespace, target: `pvc/${claim}`, claims: [claim] };
}

export interface VolumeCopy {
  role: Role;
  name: string;
  /** The name of the node or repository; empty if it is unknown. */
  location: string;
  /** The time of the data in milliseconds. */
  time: number;
  relation?: ListedCopy["relation"];
  snapshot?: Snapshot;
  /** The name of the Restore that moved this data to the trash. */
  replacedBy?: string;
}

/** Adds the PVC's other ready snapshots, such as those of CSI drivers, to the server's list. No clock changes its order. */
export function copiesOf(listed: ListedCopy[], snapshots: Snapshot[], restores: Restore[], now: number): VolumeCopy[] {
  const unlisted = new Map(snapshots.map((snapshot) => [`snapshot-${snapshot.metadata.uid}`, snapshot]));
  const finished = newestFirst(restores).filter(({ spec, status }) => !spec?.dryRun && status?.replaced);
  // Nodes list the data that a running restore has staged as a superseded copy.
  const staged = restores.filter(isRunning).flatMap(({ status }) => status?.volumes ?? []).map(({ stagedAs }) => stagedAs);
  const copies = listed.filter(({ name }) => !staged.includes(name)).map((copy): VolumeCopy => {
    const { role, name, location, relation, version } = copy;
    const snapshot = role === "snapshot" ? unlisted.get(name) : undefined;
    unlisted.delete(name);
    const restore = finished.find(({ status }) => status?.volumes?.some((each) => each.hadData && each.stagedAs === name));
    return {
      role, relation, snapshot, name: snapshot?.metadata.name ?? name, location: location.replace(/^\w+\//, ""),
      time: role === "live" ? now : Date.parse(version.time), replacedBy: restore?.metadata.name,
    };
  });
  for (const snapshot of unlisted.values()) {
    const time = Date.parse(snapshot.status?.creationTime ?? snapshot.metadata.creationTimestamp ?? "");
    const older = copies.findIndex((copy) => copy.time < time);
    const place = older < 0 ? copies.length : older;
    copies.splice(place, 0, { role: "snapshot", name: snapshot.metadata.name, location: "", time, snapshot });
  }
  return copies.sort((a, b) => Number(b.role === "live") - Number(a.role === "live"));
}

export function claimHealth({ metadata, status }: Claim): Health {
  if (metadata.deletionTimestamp !== undefined) return { state: "terminating", label: "Terminating" };
  if (metadata.annotations?.["stead.dev/restoring"]) return { state: "starting", label: "Held by a restore" };
  const label = status?.phase ?? "Pending";
  return { state: label === "Bound" ? "ready" : label === "Lost" ? "failed" : "starting", label };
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
