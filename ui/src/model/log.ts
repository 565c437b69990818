/** Builds the arguments of `stead logs`, and searches a log that arrives in chunks. */

import { controllerOf, type Pod } from "../data/objects.ts";
import { withoutEscapes } from "./text.ts";

/** The number of lines to request from each pod, unless the log is searched. */
const TAIL = 1000;

/** The parts of a log, with the flags of `stead logs`. */
export const PERIODS = {
  follow: { label: "Live", flags: ["-f"] },
  current: { label: "Until now", flags: [] },
  previous: { label: "Before the last restart", flags: ["--previous"] },
  history: { label: "Last 7 days, with earlier pods", flags: ["--since=7d"] },
};
export type Period = keyof typeof PERIODS;

export interface LogRequest {
  namespace: string;
  /** A pod's name, or a workload's `TYPE/NAME`. */
  target: string;
  /** Undefined for the default container. */
  container: string | undefined;
  period: Period;
  isWhole: boolean;
}

/** Returns the arguments after `stead logs`. */
export function logArguments({ namespace, target, container, period, isWhole }: LogRequest): string[] {
  return [
    target, "-n", namespace,
    ...(container === undefined ? [] : ["-c", container]),
    ...PERIODS[period].flags,
    ...(target.includes("/") ? ["--all-pods", "--prefix", "--ignore-errors"] : []),
    ...(isWhole ? [] : [`--tail=${TAIL}`]),
  ];
}

/** Returns the target that includes a pod's predecessors. Those of a Deployment had other names. */
export function historyTarget(pod: Pod): string {
  const owner = controllerOf(pod);
  const suffix = `-${pod.metadata.labels?.["pod-template-hash"] ?? ""}`;
  if (owner?.kind === "DaemonSet") return `daemonset/${owner.name}`;
  if (owner?.kind === "ReplicaSet" && owner.name.endsWith(suffix)) return `deployment/${owner.name.slice(0, -suffix.length)}`;
  return pod.metadata.name;
}

/** Returns a pattern for `split` that matches the text literally, in any case. */
export function patternOf(text: string): RegExp {
  return new RegExp(`(${text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i");
}

/** Returns a function from the next chunk to the matching lines that it completes. `undefined` ends the log. */
export function lineFilter(search: string): (chunk: string | undefined) => string[] {
  const pattern = patternOf(search);
  let partial = "";
  return (chunk) => {
    const text = partial + (chunk ?? "");
    // Without a search, an unfinished line is shown at once.
    const end = chunk === undefined || search === "" ? text.length : text.lastIndexOf("\n") + 1;
    partial = text.slice(end);
    return withoutEscapes(text.slice(0, end)).split(/(?<=\n)/).filter((line) => line !== "" && pattern.test(line));
  };
}
