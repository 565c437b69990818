/** Summarises a node's status. */

import { trueCondition, type KubeNode } from "../data/objects.ts";
import type { Health } from "./health.ts";

const ROLE_PREFIX = "node-role.kubernetes.io/";
const PROBLEMS = ["DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable"];

export function nodeHealth(node: KubeNode): Health {
  if (!trueCondition(node, "Ready")) return { state: "failed", label: "Not ready" };
  const problem = PROBLEMS.find((type) => trueCondition(node, type));
  if (problem !== undefined) return { state: "warning", label: problem };
  return node.spec?.unschedulable ? { state: "terminating", label: "Cordoned" } : { state: "ready", label: "Ready" };
}

export function nodeRoles({ metadata }: KubeNode): string[] {
  return Object.keys(metadata.labels ?? {}).flatMap((key) => (key.startsWith(ROLE_PREFIX) ? key.slice(ROLE_PREFIX.length) : []));
}
