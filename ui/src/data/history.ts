/** Reads the timeline and the resource usage that stead records for a week, and the risks that it predicts. */

import { requestJson } from "./server.ts";
import { STEAD_API } from "./watch.ts";

export interface RecordedEntry {
  time: string;
  kind: string;
  name: string;
  what: string;
  warning?: boolean;
  user?: string;
  output?: string;
  count?: number;
}

/** A sample at a Unix time in seconds. CPU is in cores, and the other values in bytes. */
export interface Point {
  time: number;
  cpu?: number | null;
  memory?: number | null;
  used?: number | null;
  capacity?: number | null;
}

export interface Disk {
  path: string;
  used: number;
  capacity: number;
}

export interface UsageHistory {
  metadata: { name: string };
  points?: Point[];
  current?: Point | null;
  disks?: Disk[];
}

export interface UsageHistories {
  /** The longest regular interval between points. */
  stepSeconds: number;
  items: UsageHistory[];
}

export interface Risk {
  /** The control plane has no namespace. */
  namespace?: string;
  kind: string;
  name: string;
  loss: string;
  level: string;
  dataLoss: { extent: string; text: string };
  recovery: { mode: string; text: string };
  advice?: { text: string; command?: string };
}

type Query = Record<string, string>;

function path(resource: string, namespace: string | undefined, query: Query): string {
  const scope = namespace === undefined ? "" : `/namespaces/${encodeURIComponent(namespace)}`;
  return `${STEAD_API}${scope}/${resource}?${new URLSearchParams(query)}`;
}

/** Returns the newest entries, oldest first. */
export function fetchTimeline(namespace: string, query: Query): Promise<{ items: RecordedEntry[]; truncated?: boolean }> {
  return requestJson(path("timelines", namespace, query));
}

export function fetchRisks(namespace: string | undefined, query: Query): Promise<{ items: Risk[] }> {
  return requestJson(path("risks", namespace, query));
}

export function fetchUsage(namespace: string | undefined, query: Query): Promise<UsageHistories> {
  return requestJson(path("usagehistories", namespace, query));
}

/** Returns the usage of some pods and PVCs, with at most one request for each kind. */
export async function fetchUsageOf(namespace: string, pods: string[], claims: string[], since: string): Promise<UsageHistories> {
  const kinds = Object.entries({ Pod: pods, PersistentVolumeClaim: claims }).filter(([, names]) => names.length > 0);
  const lists = await Promise.all(kinds.map(async ([kind, names]) => {
    const list = await fetchUsage(namespace, { kind, since, ...(names.length === 1 && { name: names[0] }) });
    return { ...list, items: list.items.filter(({ metadata }) => names.includes(metadata.name)) };
  }));
  return { stepSeconds: lists[0]?.stepSeconds ?? 0, items: lists.flatMap((list) => list.items) };
}
