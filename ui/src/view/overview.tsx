/** The landing view: problems, nodes, backups and the workloads of all namespaces. */

import type { VNode } from "preact";

import type { Cluster } from "../cluster.ts";
import type { Action } from "../model/actions.ts";
import { firingAlerts } from "../model/alert.ts";
import { filterAlerts, filterWorkloads, isFiltering, type Filter } from "../model/filter.ts";
import { isProblem } from "../model/health.ts";
import { keyOf } from "../model/workload.ts";
import { Activity } from "./activity.tsx";
import { Backups } from "./backups.tsx";
import { Branches } from "./branches.tsx";
import { DeletedWorkloads } from "./deleted.tsx";
import { FilterBar, NoMatches } from "./filter-bar.tsx";
import { Findings, FindingsOf } from "./findings.tsx";
import { Ingresses } from "./ingresses.tsx";
import { Nodes } from "./nodes.tsx";
import { Alerts } from "./problems.tsx";
import { Section } from "./section.tsx";
import { ServerList } from "./servers.tsx";
import { StatusIcon } from "./status.tsx";
import { WorkloadTable } from "./workload-table.tsx";

interface Props {
  cluster: Cluster;
  filter: Filter;
  onAction: (action: Action) => void;
}

export function Overview({ cluster, filter, onAction }: Props): VNode {
  const now = Date.now();
  const all = cluster.workloads(now);
  const workloads = filterWorkloads(all, filter);
  const alerts = firingAlerts(cluster.all("alerts"), now);
  const isFiltered = isFiltering(filter);
  const hasCurrentAlerts = cluster.isCurrent && cluster.listed.has("alerts") && !cluster.listErrors.has("alerts");
  const isQuiet = hasCurrentAlerts && alerts.length === 0 && !all.some(({ health }) => isProblem(health));
  return (
    <>
      <div class="page-header">
        <h1>Overview</h1>
        <FilterBar filter={filter} workloads={all} />
      </div>
      {cluster.onlyNamespace !== undefined && (
        <p class="muted">Showing namespace {cluster.onlyNamespace}: you cannot list pods across namespaces.</p>
      )}
      {isQuiet && !isFiltered && (
        <Section title="Alerts"><p class="placeholder"><StatusIcon state="ready" />No alerts are firing.</p></Section>
      )}
      <Alerts state={cluster} alerts={filterAlerts(alerts, workloads, filter)} workloads={all} />
      {isFiltered ? <FindingsOf state={cluster} keys={workloads.map(keyOf)} workloads={all} withCauses />
        : <Findings state={cluster} workloads={all} withCauses />}
      {!isFiltered && <Branches items={cluster.status?.report.branches ?? []} />}
      <Activity state={cluster} />
      {!isFiltered && <DeletedWorkloads state={cluster} namespace={cluster.onlyNamespace} workloads={all} onAction={onAction} />}
      <Nodes cluster={cluster} filter={filter} />
      {cluster.servers && !isFiltered && <ServerList servers={cluster.servers} />}
      <Backups cluster={cluster} filter={filter} />
      {cluster.listed.has("pods") && (
        <Section title="Workloads" note={isFiltered ? `${workloads.length} of ${all.length}` : String(all.length)}>
          {workloads.length > 0 ? <WorkloadTable workloads={workloads} withNamespace />
            : isFiltered ? <NoMatches /> : <p class="placeholder">There are no workloads. New ones appear automatically.</p>}
        </Section>
      )}
      <Ingresses items={cluster.all("ingresses")} filter={filter} />
    </>
  );
}
