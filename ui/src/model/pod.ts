/** Summarises a pod's status. */

import type { ContainerStatus, Pod, PodTemplate } from "../data/objects.ts";

/** The state that a status icon shows. */
export type State = "ready" | "starting" | "warning" | "failed" | "terminating" | "done" | "empty";

export interface PodSummary {
  state: State;
  text: string;
  /** The time when the pod entered this state, if known. */
  since?: string;
  restarts: number;
}

/** Container waiting reasons that are part of a normal start. */
const STARTUP_REASONS = new Set(["ContainerCreating", "PodInitializing", "Pulling"]);
const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";

export function isReady(pod: Pod | undefined): boolean {
  return pod !== undefined && pod.metadata.deletionTimestamp === undefined && readyCondition(pod)?.status === "True";
}

/** Returns whether the pod has been Ready for `minReadySeconds`. */
export function isAvailable(pod: Pod | undefined, minReadySeconds: number, now: number): boolean {
  if (pod === undefined || !isReady(pod)) return false;
  const since = Date.parse(readyCondition(pod)?.lastTransitionTime ?? "");
  return minReadySeconds === 0 || Number.isNaN(since) || since + minReadySeconds * 1000 <= now;
}

export function readyCondition(pod: Pod) {
  return pod.status?.conditions?.find((condition) => condition.type === "Ready");
}

/** Returns a short pod status, similar to the STATUS column of `kubectl get`. */
export function summarizePod(pod: Pod): PodSummary {
  const { status, metadata } = pod;
  const containers = [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];
  const restarts = containers.reduce((sum, container) => sum + (container.restartCount ?? 0), 0);
  const display = (state: State, text: string, since?: string): PodSummary =>
    ({ state, text, restarts, ...(since !== undefined && { since }) });
  if (metadata.deletionTimestamp !== undefined) return display("terminating", "Terminating", metadata.deletionTimestamp);
  if (status?.phase === "Succeeded") return display("done", "Completed");
  if (status?.phase === "Failed") return display("failed", status.reason ?? "Failed");
  const ready = readyCondition(pod);
  if (ready?.status === "True") return display("ready", "Ready", ready.lastTransitionTime);
  const failure = containers.map(failureReason).find((text) => text !== undefined);
  if (failure !== undefined) return display("failed", failure, ready?.lastTransitionTime ?? metadata.creationTimestamp);
  return display("starting", startupStatus(pod, containers), metadata.creationTimestamp);
}

function failureReason({ state, ready }: ContainerStatus): string | undefined {
  const waiting = state?.waiting?.reason;
  if (waiting !== undefined && !STARTUP_REASONS.has(waiting)) return waiting;
  const ended = state?.terminated;
  if (ended === undefined || ready === true || ended.exitCode === 0) return undefined;
  return ended.reason ?? `exit code ${ended.exitCode ?? "unknown"}`;
}

function startupStatus(pod: Pod, containers: ContainerStatus[]): string {
  const scheduled = pod.status?.conditions?.find((condition) => condition.type === "PodScheduled");
  if (scheduled?.status === "False") return scheduled.reason ?? "Unschedulable";
  if (pod.spec?.nodeName === undefined) return "Waiting for a node";
  const inits = pod.status?.initContainerStatuses ?? [];
  const done = inits.filter((container) => container.state?.terminated?.exitCode === 0).length;
  if (done < inits.length && inits.some((container) => container.state?.running)) return `Init ${done}/${inits.length}`;
  if (containers.length > 0 && containers.every((container) => container.state?.running)) return "Running, not ready";
  return "Starting";
}

/** Returns the container names: the default container first, and the init containers last. */
export function containersOf({ metadata, spec }: Pod | PodTemplate): string[] {
  const names = [...(spec?.containers ?? []), ...(spec?.initContainers ?? [])].map(({ name }) => name);
  const preferred = (metadata as Pod["metadata"] | undefined)?.annotations?.[DEFAULT_CONTAINER];
  return names.toSorted((a, b) => Number(b === preferred) - Number(a === preferred));
}

/**
 * Returns the container whose log explains the state of some pods: one that has failed, or an init container that the
 * others wait for. With `hasProblem`, a container that runs again after a crash counts too.
 */
export function blockingContainer(pods: Pod[], hasProblem: boolean): string | undefined {
  const inits = pods.flatMap(({ status }) => status?.initContainerStatuses ?? []);
  const all = [...inits, ...pods.flatMap(({ status }) => status?.containerStatuses ?? [])];
  const crashTime = ({ lastState }: ContainerStatus) => lastState?.terminated?.finishedAt ?? "";
  const crashed = all.filter(({ state, lastState, ready }) =>
    state?.running && lastState?.terminated?.exitCode && (hasProblem || !ready));
  const blocking = all.find((each) => failureReason(each) !== undefined)
    ?? crashed.sort((a, b) => crashTime(b).localeCompare(crashTime(a)))[0]
    ?? inits.find(({ state, ready }) => state?.running && !ready);
  return blocking?.name;
}

/** The labels in which operators publish a pod's role, most specific first. */
const ROLE_LABELS = [
  "cnpg.io/instanceRole", "spilo-role", "postgres-operator.crunchydata.com/role", "redis-role", "redisfailovers-role",
  "kubeblocks.io/role", "kubedb.com/role", "role",
];
/** The boolean labels of Bitnami's Redis chart and of Vault, with the role for each value. */
const ROLE_FLAGS = [
  ["isMaster", "true", "master"], ["isMaster", "false", "replica"],
  ["vault-active", "true", "active"], ["vault-active", "false", "standby"],
] as const;
const PRIMARY = /^(?:primary|master|leader|active)$/i;
const SECONDARY = /^(?:replica|secondary|slave|standby|follower|arbiter)$/i;

/** Returns a pod's replication role. Any label whose key ends in `role` counts if its value is a well-known role. */
export function roleOf({ metadata: { labels = {} } }: Pod): { name: string; isPrimary: boolean } | undefined {
  const keys = [...ROLE_LABELS, ...Object.keys(labels).filter((key) => /role$/i.test(key))];
  const name = keys.flatMap((key) => labels[key] ?? []).find((value) => PRIMARY.test(value) || SECONDARY.test(value))
    ?? ROLE_FLAGS.find(([key, value]) => labels[key] === value)?.[2]
    ?? ROLE_LABELS.map((key) => labels[key]).find(Boolean);
  return name === undefined ? undefined : { name: name.toLowerCase(), isPrimary: PRIMARY.test(name) };
}

/** Returns the names of the PVCs that a pod mounts. */
export function claimsOf(pod: Pick<Pod, "spec">): string[] {
  return (pod.spec?.volumes ?? []).flatMap((volume) => volume.persistentVolumeClaim?.claimName ?? []);
}

/** Returns whether a pod has a PVC, and mounts it only read-only. */
export function onlyReads({ spec }: Pick<Pod, "spec">, claim: string): boolean {
  const mounts = [...spec?.containers ?? [], ...spec?.initContainers ?? []].flatMap(({ volumeMounts }) => volumeMounts ?? []);
  const volumes = (spec?.volumes ?? []).filter(({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName === claim);
  return volumes.length > 0 && volumes.every(({ name, persistentVolumeClaim }) =>
    persistentVolumeClaim?.readOnly === true || mounts.every((mount) => mount.name !== name || mount.readOnly));
}
