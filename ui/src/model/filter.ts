/** Searches, filters and orders workloads. */

import type { Alert } from "../data/objects.ts";
import type { Route } from "../route.ts";
import { alertHealth } from "./alert.ts";
import { compareHealth, isProblem, type Health } from "./health.ts";
import { compareNames } from "./text.ts";
import { imagesOf, nodesOf, type Workload } from "./workload.ts";

export type Filter = Pick<Route, "q" | "status" | "kind">;

export function isFiltering({ q, status, kind }: Filter): boolean {
  return Boolean(q || status || kind);
}

/** Returns whether an item passes the filter. Every word of the search must occur in one of its texts. */
export function matches(filter: Filter, kind: string, health: Health, texts: (string | undefined)[]): boolean {
  if (filter.kind && filter.kind !== kind) return false;
  if (filter.status === "problems" && !isProblem(health)) return false;
  if (filter.status === "healthy" && health.state !== "ready" && health.state !== "done") return false;
  if (!filter.q) return true;
  const text = [kind, health.label, health.detail, ...texts].join(" ").toLowerCase();
  return filter.q.toLowerCase().split(/\s+/).every((word) => text.includes(word));
}

/** Returns the alerts that match the filter themselves, or belong to one of the `matching` workloads. */
export function filterAlerts(alerts: Alert[], matching: Workload[], filter: Filter): Alert[] {
  const owned = new Set(matching.flatMap((workload) => workload.alerts));
  return alerts.filter((alert) => {
    const { subject: { kind = "", name } = {}, alertName } = alert.spec ?? {};
    return owned.has(alert) || matches(filter, kind, alertHealth(alert), [`${alert.metadata.namespace}/${name}`, alertName]);
  });
}

function workloadTexts(workload: Workload): (string | undefined)[] {
  const { namespace, name, type, object, template, pods } = workload;
  const labels = Object.entries({ ...template?.metadata?.labels, ...object?.metadata.labels }).map((pair) => pair.join("="));
  const podNames = pods.map((pod) => pod.metadata.name);
  return [`${namespace}/${name}`, type, ...labels, ...podNames, ...imagesOf(workload), ...nodesOf(workload)];
}

/** Returns the matching workloads, most urgent first. Old failed Jobs can be many, so they follow other failures. */
export function filterWorkloads(workloads: Workload[], filter: Filter): Workload[] {
  return workloads.filter((each) => matches(filter, each.kind, each.health, filter.q ? workloadTexts(each) : []))
    .sort((a, b) => compareHealth(a.health, b.health) || Number(a.runs !== undefined) - Number(b.runs !== undefined)
      || compareNames(a.namespace, b.namespace) || compareNames(a.name, b.name));
}

/** Orders cards. Only a problem moves a card, so that it stays in place during a rollout. */
export function cardOrder(workloads: Workload[]): Workload[] {
  const rank = ({ health, type, runs }: Workload) => (isProblem(health) ? 0 : type === "statefulset" ? 1 : runs ? 3 : 2);
  return [...workloads].sort((a, b) => rank(a) - rank(b) || compareNames(a.name, b.name));
}
