/** The views of one namespace, with the pod panel. */

import type { VNode } from "preact";
import { useCallback, useRef } from "preact/hooks";

import { firingAlerts } from "../model/alert.ts";
import { cardOrder, filterAlerts, filterWorkloads, isFiltering } from "../model/filter.ts";
import { idOf, keyOf, type Workload } from "../model/workload.ts";
import { formatRoute, parseRoute, setOptions, type Route } from "../route.ts";
import { Activity } from "./activity.tsx";
import { Card, type Controls } from "./card.tsx";
import { Columns } from "./columns.tsx";
import { DeletedWorkloads } from "./deleted.tsx";
import { FilterBar, NoMatches } from "./filter-bar.tsx";
import { Findings, FindingsOf } from "./findings.tsx";
import { Ingresses } from "./ingresses.tsx";
import { LogPanel } from "./log-panel.tsx";
import { Panel } from "./panel.tsx";
import { Alerts } from "./problems.tsx";
import { Choice, Section } from "./section.tsx";
import { TimelineView, useThrottled } from "./timeline.tsx";
import { VolumePage } from "./volume-page.tsx";
import { Volumes } from "./volumes.tsx";
import { WorkloadPage } from "./workload-page.tsx";
import { WorkloadTable } from "./workload-table.tsx";

/** With more workloads than this, the default layout is the list. */
const MAX_CARDS = 8;
const LAYOUTS = { cards: "Cards", list: "List" };

export function NamespaceView({ page, route, onAction }: Pick<Controls, "page" | "onAction"> & { route: Route }): VNode {
  const opener = useRef<HTMLElement | null>(null);
  const onSelect = useCallback((pod: string) => {
    opener.current = document.activeElement as HTMLElement | null;
    location.hash = formatRoute({ ...parseRoute(location.hash), pod });
  }, []);
  const close = () => {
    location.hash = formatRoute({ ...route, pod: "", tab: "" });
    opener.current?.focus();
  };
  const [type, name = ""] = route.workload?.split("/") ?? [];
  const props = { page, route, workloads: page.workloads(), selected: route.pod, onSelect, onAction };
  return (
    <>
      {type === undefined ? <Workloads {...props} />
        : type === "pvc" ? <VolumePage key={name} {...props} name={name} /> : <WorkloadPage key={route.workload} {...props} />}
      {route.pod !== undefined ? <Panel {...props} name={route.pod} onClose={close} />
        : route.workload !== undefined && route.tab === "log" && (
          <LogPanel key={route.workload} page={page} target={route.workload}
            workload={props.workloads.find((each) => idOf(each) === route.workload)} />
        )}
    </>
  );
}

function Workloads({ route, workloads: all, ...controls }: Controls & { route: Route; workloads: Workload[] }): VNode {
  const { page, onSelect } = controls;
  const workloads = filterWorkloads(all, route);
  const alerts = filterAlerts(firingAlerts(page.store.all("alerts").values(), Date.now()), workloads, route);
  const isList = route.layout === undefined ? all.length > MAX_CARDS : route.layout === "list";
  const findings = isFiltering(route)
    ? <FindingsOf state={page} keys={workloads.map(keyOf)} workloads={all} withCauses={isList} />
    : <Findings state={page} workloads={all} withCauses={isList} />;
  const timelineVersion = useThrottled(page.timeline.version);
  return (
    <>
      <div class="page-header">
        <h1>{page.namespace}</h1>
        <FilterBar filter={route} workloads={all}>
          <Choice label="Layout" options={LAYOUTS} value={isList ? "list" : "cards"}
            onChange={(layout) => setOptions({ layout })} />
        </FilterBar>
      </div>
      <div class="with-events">
        <div class="stack">
          <Alerts state={page} alerts={alerts} workloads={all} isCollapsed={!isList} />
          {isList && findings}
          {isList || workloads.length === 0 ? page.listed.has("pods") && (
            <Section title="Workloads" note={String(workloads.length)}>
              {workloads.length > 0 ? <WorkloadTable workloads={workloads} /> : all.length > 0 ? <NoMatches />
                : <p class="placeholder">Namespace {page.namespace} has no workloads. New ones appear automatically.</p>}
            </Section>
          ) : (
            <Columns minWidth={450}>
              {cardOrder(workloads).map((workload) => <Card key={workload.uid} workload={workload} {...controls} />)}
            </Columns>
          )}
          {!isList && findings}
          <Activity state={page} />
          <DeletedWorkloads state={page} namespace={page.namespace} workloads={all} onAction={controls.onAction} />
          <Ingresses items={[...page.store.all("ingresses").values()]} filter={route} />
          <Volumes page={page} filter={route} />
        </div>
        <section class="events" aria-label="Recent events">
          <h2>Recent events</h2>
          <TimelineView timeline={page.timeline} version={timelineVersion} onSelect={onSelect} />
        </section>
      </div>
    </>
  );
}
