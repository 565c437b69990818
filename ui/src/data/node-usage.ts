/** The current usage of nodes: from stead's samples, else from the kubelets, else from the metrics API. */

import { quantity } from "../model/text.ts";
import { fetchUsage, type Disk } from "./history.ts";
import { requestJson } from "./server.ts";
import { MAX_NODES } from "./usage.ts";

/** The timeout in milliseconds, so that an unreachable kubelet does not delay the others for long. */
const KUBELET_TIMEOUT = 5000;

export interface NodeUsage {
  name: string;
  cpu?: number | null;
  memory?: number | null;
  disks: Disk[];
}

interface Summary {
  node: {
    cpu?: { usageNanoCores?: number };
    memory?: { workingSetBytes?: number };
    fs?: { usedBytes: number; availableBytes: number };
  };
}

interface NodeMetrics {
  items: { metadata: { name: string }; usage: { cpu?: string; memory?: string } }[];
}

/** Returns the usage by node name. A node is missing if no source is available for it. */
export async function fetchNodeUsage(nodes: string[]): Promise<Map<string, NodeUsage>> {
  const found = new Map<string, NodeUsage>();
  for (const source of [fromSamples, fromKubelets, fromMetricsApi]) {
    const missing = nodes.filter((name) => !found.has(name));
    if (missing.length === 0) break;
    for (const usage of await source(missing).catch(() => [])) if (missing.includes(usage.name)) found.set(usage.name, usage);
  }
  return found;
}

async function fromSamples(): Promise<NodeUsage[]> {
  const { items } = await fetchUsage(undefined, { kind: "Node", limit: "0" });
  return items.flatMap(({ metadata: { name }, current, disks = [] }) => (current ? [{ ...current, name, disks }] : []));
}

async function fromKubelets(nodes: string[]): Promise<NodeUsage[]> {
  const results = await Promise.allSettled(nodes.slice(0, MAX_NODES).map(async (name) => {
    const path = `/api/v1/nodes/${encodeURIComponent(name)}/proxy/stats/summary`;
    const { node: { cpu, memory, fs } } = await requestJson<Summary>(path, { signal: AbortSignal.timeout(KUBELET_TIMEOUT) });
    const disks = fs ? [{ path: "", used: fs.usedBytes, capacity: fs.usedBytes + fs.availableBytes }] : [];
    return { name, cpu: cpu?.usageNanoCores && cpu.usageNanoCores / 1e9, memory: memory?.workingSetBytes, disks };
  }));
  return results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
}

async function fromMetricsApi(): Promise<NodeUsage[]> {
  const { items } = await requestJson<NodeMetrics>("/apis/metrics.k8s.io/v1beta1/nodes");
  return items.map(({ metadata: { name }, usage: { cpu, memory } }) =>
    ({ name, cpu: quantity(cpu), memory: quantity(memory), disks: [] }));
}
