/** The view model of a StatefulSet: its replicas, their pods and their pending steps. All functions are pure. */

import type { Claim, Pod, StatefulSet } from "../data/objects.ts";
import { isAvailable, isReady, summarizePod, type PodSummary, type State } from "./pod.ts";

/** A volume of a replica. */
export interface ReplicaPvc {
  /** The name of the volumeClaimTemplate, such as `data`. */
  volume: string;
  claim: string;
  capacity?: string;
  phase: string;
}

/** A replica's pending step, and the pod or setting that blocks it. */
export type Progress =
  | { kind: "settled" }
  | { kind: "next"; step: Step }
  | { kind: "waits"; step: Step; for: string }
  | { kind: "held"; why: string };

/** A controller operation on a replica. */
export type Step = "start" | "replace" | "remove";

export interface Replica {
  ordinal: number;
  /** The pod name, even if the pod does not exist. */
  name: string;
  pod?: Pod;
  display: PodSummary;
  /** Whether scale-down removes this replica. */
  condemned: boolean;
  /** The pod's revision, or undefined if there is no pod. */
  revision?: string;
  /** Whether the pod is at the update revision. */
  isUpdated: boolean;
  pvcs: ReplicaPvc[];
  progress: Progress;
}

export interface SetModel {
  set: StatefulSet;
  /** The replicas in ascending ordinal order. */
  replicas: Replica[];
  wanted: number;
  ready: number;
  /** The number of pods at the update revision. */
  updated: number;
  isRolling: boolean;
  isPaused: boolean;
  /** PVCs retained after scale-down, which are reused on scale-up. */
  retained: ReplicaPvc[];
}

export const PAUSED = "stead.dev/paused";
export const RESERVED = "stead.dev/reserve-ordinals";
export const REVISION_LABEL = "controller-revision-hash";

/** Returns the StatefulSet's desired ordinals in ascending order. */
export function desiredOrdinals(set: StatefulSet): number[] {
  const reserved = reservedOrdinals(set.metadata.annotations?.[RESERVED] ?? "");
  const wanted: number[] = [];
  const count = set.metadata.deletionTimestamp === undefined ? (set.spec?.replicas ?? 1) : 0;
  for (let ordinal = set.spec?.ordinals?.start ?? 0; wanted.length < count; ordinal += 1) {
    if (!reserved.some(([first, last]) => first <= ordinal && ordinal <= last)) wanted.push(ordinal);
  }
  return wanted;
}

/** Parses ranges such as `1,4-6`. Ignores invalid entries, as the controller does. */
function reservedOrdinals(text: string): [number, number][] {
  return text.split(",").flatMap((part) => {
    const range = /^\s*(\d+)\s*(?:-\s*(\d+)\s*)?$/.exec(part);
    const first = Number(range?.[1]);
    return range ? [[first, Number(range[2] ?? first)] as [number, number]] : [];
  });
}

/** Parses the ordinal from a name of the form `SET-ORDINAL`. */
export function ordinalOf(set: string, name: string): number | undefined {
  const rest = name.startsWith(`${set}-`) ? name.slice(set.length + 1) : "";
  return /^\d+$/.test(rest) ? Number(rest) : undefined;
}

/** Builds the view model from the StatefulSet's pods and the namespace's PVCs, both keyed by name. */
export function build(set: StatefulSet, pods: Map<string, Pod>, claims: Map<string, Claim>, now: number): SetModel {
  const wanted = desiredOrdinals(set);
  const isWanted = new Set(wanted);
  const others = [...pods.keys()].flatMap((name) => ordinalOf(set.metadata.name, name) ?? []);
  const ordinals = [...new Set([...wanted, ...others])].sort((a, b) => a - b);
  const update = set.status?.updateRevision;
  const replicas = ordinals.map((ordinal): Replica => {
    const name = `${set.metadata.name}-${ordinal}`;
    const pod = pods.get(name);
    const revision = pod?.metadata.labels?.[REVISION_LABEL];
    return {
      ordinal, name, condemned: !isWanted.has(ordinal),
      display: pod ? summarizePod(pod) : { state: "empty", text: "Not created yet", restarts: 0 },
      isUpdated: pod !== undefined && (update === undefined || revision === undefined || revision === update),
      pvcs: replicaPvcs(set, ordinal, claims), progress: { kind: "settled" },
      ...(pod && { pod }), ...(revision !== undefined && { revision }),
    };
  });
  const isPaused = set.metadata.annotations?.[PAUSED] === "true";
  const minReady = set.spec?.minReadySeconds ?? 0;
  const unavailable = replicas.filter(({ pod }) => !isAvailable(pod, minReady, now));
  assignSteps(set, replicas, new Set(unavailable), isPaused);
  const desired = replicas.filter((replica) => !replica.condemned);
  return {
    set, replicas, isPaused, wanted: wanted.length,
    ready: desired.filter((replica) => isReady(replica.pod)).length,
    updated: desired.filter((replica) => replica.isUpdated).length,
    isRolling: desired.some((replica) => replica.pod !== undefined && !replica.isUpdated),
    retained: retainedPvcs(set, new Set(ordinals), claims),
  };
}

function replicaPvcs(set: StatefulSet, ordinal: number, claims: Map<string, Claim>): ReplicaPvc[] {
  return (set.spec?.volumeClaimTemplates ?? []).map(({ metadata }) => {
    const name = `${metadata.name}-${set.metadata.name}-${ordinal}`;
    return pvc(metadata.name, name, claims.get(name));
  });
}

export function pvc(volume: string, name: string, claim: Claim | undefined): ReplicaPvc {
  const terminating = claim?.metadata.deletionTimestamp !== undefined;
  const capacity = claim?.status?.capacity?.storage ?? claim?.spec?.resources?.requests?.storage;
  const phase = terminating ? "Terminating" : claim ? (claim.status?.phase ?? "Pending") : "none yet";
  return { volume, claim: name, phase, ...(capacity !== undefined && { capacity }) };
}

function retainedPvcs(set: StatefulSet, ordinals: Set<number>, claims: Map<string, Claim>): ReplicaPvc[] {
  const kept = (set.spec?.volumeClaimTemplates ?? []).flatMap(({ metadata }) => {
    const prefix = `${metadata.name}-${set.metadata.name}`;
    return [...claims.values()].flatMap((claim) => {
      const ordinal = ordinalOf(prefix, claim.metadata.name);
      if (ordinal === undefined || ordinals.has(ordinal)) return [];
      return [{ ordinal, pvc: pvc(metadata.name, claim.metadata.name, claim) }];
    });
  });
  return kept.sort((a, b) => a.ordinal - b.ordinal).map((entry) => entry.pvc);
}

/**
 * Assigns pending steps in the StatefulSet controller's order: create replicas in ascending order, each after its
 * predecessor is Ready; then delete condemned replicas and update the rest, both in descending order.
 */
function assignSteps(set: StatefulSet, replicas: Replica[], unavailable: Set<Replica>, isPaused: boolean): void {
  const inOrder = set.spec?.podManagementPolicy !== "Parallel";
  const desired = replicas.filter((replica) => !replica.condemned);
  let blocker: string | undefined;
  for (const replica of desired) {
    if (replica.pod === undefined) {
      replica.progress = pendingStep("start", inOrder ? blocker : undefined);
    }
    if (unavailable.has(replica)) blocker = replica.name;
  }
  let lastCondemned: string | undefined;
  for (const replica of replicas.filter(({ condemned }) => condemned).reverse()) {
    const before = inOrder ? (lastCondemned ?? blocker) : undefined;
    replica.progress = pendingStep("remove", replica.display.state === "terminating" ? undefined : before);
    lastCondemned = replica.name;
  }
  assignUpdateSteps(set, desired, unavailable, isPaused ? "paused" : undefined, lastCondemned);
}

function assignUpdateSteps(
  set: StatefulSet, desired: Replica[], unavailable: Set<Replica>, hold: string | undefined, lastCondemned: string | undefined,
): void {
  const strategy = set.spec?.updateStrategy;
  const partition = strategy?.rollingUpdate?.partition ?? 0;
  const start = set.spec?.ordinals?.start ?? 0;
  let blocker = lastCondemned;
  for (const replica of [...desired].reverse()) {
    const { pod } = replica;
    if (pod !== undefined && !replica.isUpdated) {
      if (hold !== undefined) replica.progress = held(hold);
      else if (strategy?.type === "OnDelete") replica.progress = held("OnDelete");
      else if (replica.ordinal < start + partition) replica.progress = held(`partition ${partition}`);
      else replica.progress = pendingStep("replace", replica.display.state === "terminating" ? undefined : blocker);
    }
    const changes = replica.progress.kind === "next" || replica.progress.kind === "waits";
    if (unavailable.has(replica) || changes) blocker = replica.name;
  }
}

function held(why: string): Progress {
  return { kind: "held", why };
}

function pendingStep(step: Step, blocker: string | undefined): Progress {
  return blocker === undefined ? { kind: "next", step } : { kind: "waits", step, for: blocker };
}

/** Describes a replica's pending step. Returns an empty string if it has none. */
export function progressText({ progress, display }: Pick<Replica, "progress" | "display">): string {
  const steps: Record<Step, string> = { start: "starts", replace: "replaced", remove: "removed" };
  switch (progress.kind) {
    case "settled": return "";
    case "held": return `not updated: ${progress.why}`;
    case "next": return display.state === "terminating" ? `being ${steps[progress.step]}` : `${steps[progress.step]} next`;
    case "waits": return `${steps[progress.step]} after ${progress.for}`;
  }
}

/** Summarises the StatefulSet's status for the card header and screen readers. */
export function summary(model: SetModel): string {
  const { replicas, ready, wanted, updated } = model;
  const parts = [`${ready} of ${wanted} ready`];
  if (model.isRolling) parts.push(`${updated} of ${wanted} updated`);
  if (model.isPaused) parts.push("paused");
  const condemnedCount = replicas.filter((replica) => replica.condemned).length;
  if (condemnedCount > 0) parts.push(`${condemnedCount} to be removed`);
  return parts.join(", ");
}

/** Counts the replicas in each state. */
export function count(states: Iterable<State>): Map<State, number> {
  const counts = new Map<State, number>();
  for (const state of states) counts.set(state, (counts.get(state) ?? 0) + 1);
  return counts;
}
