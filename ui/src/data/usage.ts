/**
 * Pod resource usage over time. Metrics cannot be watched, so they are polled while the tab is visible: from the
 * kubelets or, if that is denied, from stead's samples or the metrics API.
 */

import { quantity } from "../model/text.ts";
import { fetchUsage } from "./history.ts";
import { requestJson, isPermanent } from "./server.ts";

const POLL_INTERVAL = 5000;
/** Measuring a volume walks its files, so volume usage is requested only once in this many polls. */
const VOLUME_POLL_PERIOD = 6;
/** One hour of samples. */
const MAX_SAMPLES = 720;
export const MAX_NODES = 50;
/** Bounds memory use, because every replacement pod of a Deployment has a new name. */
const MAX_HISTORIES = 5000;

export interface Sample {
  /** CPU usage in cores. */
  cpu?: number;
  /** Memory usage in bytes. */
  memory?: number;
  /** PVC usage in bytes. */
  disk?: number;
}

export interface VolumeUsage {
  used: number;
  capacity: number;
}

/** A time series: one column of timestamps and one per metric. */
export interface History {
  at: number[];
  cpu: (number | null)[];
  memory: (number | null)[];
  disk: (number | null)[];
}

interface Summary {
  pods?: {
    podRef: { name: string; namespace: string };
    cpu?: { usageNanoCores?: number };
    memory?: { workingSetBytes?: number };
    volume?: { name?: string; usedBytes?: number; capacityBytes?: number; pvcRef?: { name: string } }[];
  }[];
}

interface PodMetrics {
  items?: { metadata: { name: string }; containers?: { usage?: { cpu?: string; memory?: string } }[] }[];
}

export class Usage {
  /** Volume usage by PVC name. */
  readonly volumes = new Map<string, VolumeUsage>();
  /** The time of the last sample. */
  sampledAt = 0;
  private readonly histories = new Map<string, History>();
  private timer: number | undefined;
  private source: "kubelet" | "history" | "metrics" | "none" = "kubelet";
  private polls = 0;
  private readonly disks = new Map<string, number>();
  private isPolling = false;
  private stopped = false;
  private readonly namespace: string;
  private readonly nodes: () => string[];
  private readonly onUpdate: (samples: Map<string, Sample>) => void;

  /** `nodes` returns the nodes to poll; `onUpdate` receives the samples of each poll. */
  constructor(namespace: string, nodes: () => string[], onUpdate: (samples: Map<string, Sample>) => void) {
    this.namespace = namespace;
    this.nodes = nodes;
    this.onUpdate = onUpdate;
    document.addEventListener("visibilitychange", this.onVisibilityChange);
  }

  /** Polls immediately. Called when the pod list has changed. */
  now(): void {
    if (document.hidden || this.isPolling) return;
    window.clearTimeout(this.timer);
    void this.poll();
  }

  stop(): void {
    this.stopped = true;
    window.clearTimeout(this.timer);
    document.removeEventListener("visibilitychange", this.onVisibilityChange);
  }

  history(key: string): History | undefined {
    return this.histories.get(key);
  }

  /** Appends a sample to the history of a pod, or of a workload (the sum of its pods). */
  record(key: string, sample: Sample, at: number): void {
    const history = this.histories.get(key) ?? { at: [], cpu: [], memory: [], disk: [] };
    this.histories.set(key, history);
    const [oldest] = this.histories.keys();
    if (this.histories.size > MAX_HISTORIES && oldest !== undefined) this.histories.delete(oldest);
    this.sampledAt = at;
    history.at.push(at);
    history.cpu.push(sample.cpu ?? null);
    history.memory.push(sample.memory ?? null);
    history.disk.push(sample.disk ?? null);
    if (history.at.length <= MAX_SAMPLES) return;
    for (const column of [history.at, history.cpu, history.memory, history.disk]) column.shift();
  }

  private readonly onVisibilityChange = () => {
    if (this.timer === undefined) this.now();
  };

  private async poll(): Promise<void> {
    this.timer = undefined;
    this.isPolling = true;
    const samples = new Map<string, Sample>();
    if (this.source === "kubelet" && !(await this.pollKubelets(samples))) this.source = "history";
    if (this.source === "history" && !(await this.pollHistoryApi(samples))) this.source = "metrics";
    if (this.source === "metrics" && !(await this.pollMetricsApi(samples))) this.source = "none";
    this.isPolling = false;
    if (this.stopped) return;
    if (samples.size > 0) this.onUpdate(samples);
    if (this.source !== "none" && !document.hidden) this.timer = window.setTimeout(() => void this.poll(), POLL_INTERVAL);
  }

  /** Polls the kubelets. Returns false if all of them fail permanently. */
  private async pollKubelets(samples: Map<string, Sample>): Promise<boolean> {
    const nodes = this.nodes().slice(0, MAX_NODES);
    const query = this.polls % VOLUME_POLL_PERIOD === 0 ? "" : "?only_cpu_and_memory=true";
    if (nodes.length > 0) this.polls += 1;
    const responses = await Promise.allSettled(nodes.map(async (node) => {
      const path = `/api/v1/nodes/${encodeURIComponent(node)}/proxy/stats/summary${query}`;
      return requestJson<Summary>(path);
    }));
    for (const response of responses) if (response.status === "fulfilled") this.read(response.value, samples);
    return nodes.length === 0 || !responses.every((response) => response.status === "rejected" && isPermanent(response.reason));
  }

  private read(summary: Summary, samples: Map<string, Sample>): void {
    for (const { podRef, cpu, memory, volume } of summary.pods ?? []) {
      if (podRef.namespace !== this.namespace) continue;
      const sample: Sample = {};
      if (cpu?.usageNanoCores !== undefined) sample.cpu = cpu.usageNanoCores / 1e9;
      if (memory?.workingSetBytes !== undefined) sample.memory = memory.workingSetBytes;
      const claimed = (volume ?? []).flatMap(({ usedBytes: used, capacityBytes: capacity = 0, pvcRef }) =>
        (pvcRef === undefined || used === undefined ? [] : [{ name: pvcRef.name, used, capacity }]));
      for (const { name, used, capacity } of claimed) this.volumes.set(name, { used, capacity });
      if (claimed.length > 0) this.disks.set(podRef.name, claimed.reduce((sum, { used }) => sum + used, 0));
      const disk = this.disks.get(podRef.name);
      if (disk !== undefined) sample.disk = disk;
      samples.set(podRef.name, sample);
    }
  }

  /** Reads the latest samples that stead has taken, which needs no access to nodes. */
  private async pollHistoryApi(samples: Map<string, Sample>): Promise<boolean> {
    const latest = async (kind: string) => (await fetchUsage(this.namespace, { kind, limit: "0" })).items;
    try {
      for (const { metadata, current } of await latest("PersistentVolumeClaim")) {
        if (current) this.volumes.set(metadata.name, { used: current.used ?? 0, capacity: current.capacity ?? 0 });
      }
      for (const { metadata, current } of await latest("Pod")) {
        if (current) samples.set(metadata.name, { cpu: current.cpu ?? undefined, memory: current.memory ?? undefined });
      }
      return true;
    } catch (error) {
      return !isPermanent(error);
    }
  }

  private async pollMetricsApi(samples: Map<string, Sample>): Promise<boolean> {
    const path = `/apis/metrics.k8s.io/v1beta1/namespaces/${encodeURIComponent(this.namespace)}/pods`;
    try {
      for (const { metadata, containers } of (await requestJson<PodMetrics>(path)).items ?? []) {
        const sum = (read: (usage: { cpu?: string; memory?: string }) => string | undefined) =>
          (containers ?? []).reduce((total, { usage }) => total + (quantity(read(usage ?? {})) ?? 0), 0);
        samples.set(metadata.name, { cpu: sum((usage) => usage.cpu), memory: sum((usage) => usage.memory) });
      }
      return true;
    } catch (error) {
      return !isPermanent(error);
    }
  }
}

