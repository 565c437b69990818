/** The status, disks and actions of a node. */

import type { Disk } from "../data/history.ts";
import { annotatedList, trueCondition, type KubeNode, type Volume } from "../data/objects.ts";
import { choice, DEFAULTS, type Action } from "./actions.ts";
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

export interface NodeDisk extends Partial<Disk> {
  path: string;
  free?: number;
  /** Whether the disk is a `--volume-path`, which can be lost without the node. */
  isVolumePath?: boolean;
  classes?: string[];
  error?: string;
}

/** Joins the measured disks with those in the node's report, which also has the ones that have failed. */
export function disksOf(node: KubeNode, measured: Disk[]): NodeDisk[] {
  const disks = new Map<string, NodeDisk>(measured.map((disk) => [disk.path, { ...disk, free: disk.capacity - disk.used }]));
  const reported = annotatedList<Partial<NodeDisk> & { freeBytes?: number }>(node, "stead.dev/storage", "disks");
  const dataDir = measured.find((disk) => !reported.some(({ path }) => path === disk.path))?.path ?? "data directory";
  for (const { path = dataDir, freeBytes, classes, error } of reported) {
    const free = error ? undefined : freeBytes;
    disks.set(path, { path, free, ...disks.get(path), classes, error, isVolumePath: path !== dataDir });
  }
  return [...disks.values()];
}

/** Returns whether a PV's affinity names this node alone, by its name or its host name. */
export function isOnNode({ spec }: Volume, { metadata }: KubeNode): boolean {
  const names = [metadata.name, metadata.labels?.["kubernetes.io/hostname"]];
  const labels: Record<string, string> = { ...metadata.labels, "metadata.name": metadata.name };
  return (spec?.nodeAffinity?.required?.nodeSelectorTerms ?? [])
    .flatMap(({ matchExpressions = [], matchFields = [] }) => [...matchExpressions, ...matchFields])
    .some(({ key, operator, values = [] }) => operator === "In" && values.join() === labels[key] && names.includes(labels[key]));
}

export function drain(node: string): Action {
  return {
    ...DEFAULTS, title: `Drain node ${node}`, verb: "Drain", dryRun: "--dry-run", isTask: true,
    fields: [
      choice("volumes", "Volumes", {
        "": "Move them to other nodes", "--reboot": "Leave them, for a reboot within 30 minutes",
        "--leave-volumes": "Leave them on this node",
      }),
      choice("force", "Pods without a controller", { "": "Refuse to drain", "--force": "Delete them permanently" }),
    ],
    args: ({ volumes, force }) => ["drain", node, ...[volumes, force].flatMap((flag) => flag || [])],
    notes: () => ["Evictions wait for PodDisruptionBudgets. Keep stead ui running until the drain has finished."],
  };
}

/** Cordons a node, or uncordons a cordoned one. */
export function cordon({ metadata: { name }, spec }: KubeNode): Action {
  const verb = spec?.unschedulable ? "Uncordon" : "Cordon";
  return {
    ...DEFAULTS, title: `${verb} node ${name}`, verb, args: () => [verb.toLowerCase(), name],
    notes: () => [spec?.unschedulable ? "The node takes pods again, and the replicas that a drain has moved return."
      : "The node takes no new pods. Its pods keep running."],
  };
}
