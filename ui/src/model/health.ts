/** Labels the state of workloads. Only a finding of `stead status` makes a running one a problem. */

import { trueCondition, type CronJob, type Job, type Pod } from "../data/objects.ts";
import { isReady, type State } from "./pod.ts";

export interface Health {
  state: State;
  /** The state in a word or two. */
  label: string;
  /** The immediate cause of a problem. */
  detail?: string;
}

const URGENCY: State[] = ["failed", "warning", "starting", "terminating", "ready", "done", "empty"];

/** Sorts the most urgent state first. */
export function compareHealth(a: Health, b: Health): number {
  return URGENCY.indexOf(a.state) - URGENCY.indexOf(b.state);
}

export function isProblem({ state }: Health): boolean {
  return state === "failed" || state === "warning";
}

/** The facts about a workload whose pods run continuously. */
export interface Replicated {
  pods: Pod[];
  wanted: number;
  isRolling?: boolean;
}

/** What `stead status` reports about a workload. */
export interface Verdict {
  /** The message of its first finding of the category Broken. */
  problem?: string;
  isStarting: boolean;
}

/** A problem is red if no pod serves, and amber otherwise. `verdict` is undefined until the server has reported. */
export function replicatedHealth({ pods, wanted, isRolling }: Replicated, verdict: Verdict | undefined): Health {
  const ready = pods.filter(isReady).length;
  if (verdict?.problem !== undefined) {
    const detail = verdict.problem;
    const isDown = wanted > 0 && ready === 0;
    return isDown ? { state: "failed", label: "Down", detail } : { state: "warning", label: "Degraded", detail };
  }
  if (wanted === 0) return { state: "empty", label: "Scaled to 0" };
  if (isRolling) return { state: "starting", label: "Updating" };
  if (ready < wanted) return { state: "starting", label: verdict?.isStarting ? "Starting" : "Not ready" };
  return { state: "ready", label: verdict ? "Healthy" : "Ready" };
}

export function jobHealth(job: Job, verdict?: Verdict): Health {
  const failure = trueCondition(job, "Failed");
  if (failure) return { state: "failed", label: "Failed", detail: failure.message ?? failure.reason };
  if (trueCondition(job, "Complete")) return { state: "done", label: "Completed" };
  if (verdict?.problem !== undefined) return { state: "warning", label: "Failing", detail: verdict.problem };
  if (job.spec?.suspend) return { state: "empty", label: "Suspended" };
  return { state: "starting", label: (job.status?.failed ?? 0) > 0 ? "Retrying" : "Running" };
}

/** One Job with its pods. */
export interface Run {
  job: Job;
  pods: Pod[];
  health: Health;
}

export function cronJobHealth({ spec }: CronJob, runs: Run[], verdict: Verdict | undefined): Health {
  if (verdict?.problem !== undefined) return { state: "failed", label: "Failing", detail: verdict.problem };
  if (runs.some(({ health }) => health.state === "starting")) return { state: "starting", label: "Running" };
  return spec?.suspend ? { state: "empty", label: "Suspended" } : { state: "ready", label: "Scheduled" };
}
