/** Summarises a pod's status. */

import type { ContainerStatus, Pod } from "../data/objects.ts";

/** The state that a status icon shows. */
export type State = "ready" | "starting" | "failed" | "terminating" | "done" | "empty";

export interface PodSummary {
  state: State;
  text: string;
  /** The time when the pod entered this state, if known. */
  since?: string;
  restarts: number;
}

/** Container waiting reasons that are part of a normal start. */
const STARTUP_REASONS = new Set(["ContainerCreating", "PodInitializing", "Pulling"]);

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
