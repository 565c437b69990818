/** The side panel for a pod: containers, volumes, metrics, logs, a terminal and YAML. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import type { ContainerStatus, Pod } from "../data/objects.ts";
import { controllerOf } from "../data/objects.ts";
import { deletePod, restore, snapshot, snapshotsOf, type Action } from "../model/actions.ts";
import { summarizePod } from "../model/pod.ts";
import { referencesOf } from "../model/references.ts";
import type { Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { setOptions, type Route } from "../route.ts";
import { Causes } from "./causes.tsx";
import { NodeLink, PvcUsage } from "./pods.tsx";
import { Log } from "./log.tsx";
import { Age, Copy } from "./common.tsx";
import { Shell } from "./shell.tsx";
import { Role, StatusIcon } from "./status.tsx";
import { UsageSection } from "./usage.tsx";
import { Yaml } from "./yaml.tsx";

interface Props {
  page: Page;
  name: string;
  route: Route;
  workloads: Workload[];
  onAction: (action: Action) => void;
  onClose: () => void;
}

const TABS = ["Overview", "Log", "YAML", "Terminal"] as const;
type Tab = (typeof TABS)[number];

export function Panel(props: Props): VNode {
  const { page, name, route, workloads, onClose } = props;
  const pod = page.store.all("pods").get(name);
  const workload = pod && workloads.find(({ pods }) => pods.includes(pod));
  // The terminal is not part of the route, so that opening a link never starts a process.
  const [terminalOf, setTerminalOf] = useState<string>();
  // The uid of the pod whose shell keeps running behind the other tabs.
  const [shellOf, setShellOf] = useState<string>();
  const tabs = TABS.filter((each) => (each !== "Log" || page.permissions.has("readLogs"))
    && (each !== "Terminal" || page.permissions.has("runCommands")));
  const linked = tabs.find((each) => each !== "Terminal" && each.toLowerCase() === route.tab);
  const tab = terminalOf === name ? "Terminal" : linked ?? "Overview";
  const setTab = (next: Tab) => {
    if (tab === "Terminal") setShellOf(pod?.metadata.uid);
    setTerminalOf(next === "Terminal" ? name : undefined);
    setOptions({ tab: next === "Log" || next === "YAML" ? next.toLowerCase() : "" });
  };
  const title = useRef<HTMLHeadingElement>(null);
  useEffect(() => title.current?.focus(), [name]);
  const escape = (event: KeyboardEvent) => {
    // In a terminal, Escape belongs to the program.
    if (event.key === "Escape" && !(event.target as Element).closest(".xterm")) onClose();
  };
  return (
    <section class="panel" aria-labelledby="panel-title" onKeyDown={escape}>
      <header>
        <StatusIcon state={pod ? summarizePod(pod).state : "empty"} />
        <h2 id="panel-title" ref={title} tabIndex={-1}>{name}</h2>
        <Role pod={pod} />
        <span class="state">{pod ? summarizePod(pod).text : "Not found"}</span>
        <button type="button" class="close" onClick={onClose} aria-label="Close">✕</button>
      </header>
      <div class="tabs" role="tablist">
        {tabs.map((each) => (
          <button key={each} type="button" role="tab" id={`tab-${each}`} aria-selected={tab === each}
            aria-controls="tab-panel" tabIndex={tab === each ? 0 : -1} onClick={() => setTab(each)}
            onKeyDown={(event) => change(event, tabs, each, setTab)}>{each}</button>
        ))}
      </div>
      <div class="tab-panel" role="tabpanel" id="tab-panel" aria-labelledby={`tab-${tab}`}>
        {tab === "Overview" && <Overview {...props} pod={pod} />}
        {tab === "Log" && <Log key={name} page={page} target={name} pod={pod} workload={workload} />}
        {pod && (tab === "Terminal" || shellOf === pod.metadata.uid) && (
          <Shell key={pod.metadata.uid} pod={pod} program={page.program} isHidden={tab !== "Terminal"} />
        )}
        {tab === "YAML" && pod && (
          <Yaml key={name} program={page.program} namespace={page.namespace}
            objects={[`pod/${name}`, ...referencesOf(pod.spec)]} />
        )}
        {tab !== "Overview" && tab !== "Log" && !pod && <p class="placeholder">Pod {name} does not exist.</p>}
      </div>
    </section>
  );
}

function change(event: KeyboardEvent, tabs: Tab[], tab: Tab, setTab: (tab: Tab) => void): void {
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  const next = step && tabs[(tabs.indexOf(tab) + step + tabs.length) % tabs.length];
  if (!next) return;
  setTab(next);
  document.getElementById(`tab-${next}`)?.focus();
}

function Overview({ page, name, pod, route, onAction }: Props & { pod: Pod | undefined }): VNode {
  const containers = [...(pod?.status?.initContainerStatuses ?? []), ...(pod?.status?.containerStatuses ?? [])];
  const owner = pod && controllerOf(pod);
  const replacement = owner === undefined ? "never" : owner.kind === "StatefulSet" ? "same" : "other";
  return (
    <>
      <Causes causes={page.why("Pod", name)} state={pod && summarizePod(pod).state} />
      {pod && (
        <dl class="facts">
          <dt>Node</dt><dd>{pod.spec?.nodeName ? <NodeLink page={page} node={pod.spec.nodeName} /> : "none yet"}</dd>
          {pod.status?.podIPs !== undefined && (
            <>
              <dt>Address</dt>
              <dd>{pod.status.podIPs.map(({ ip }) => <Copy key={ip} text={ip} what="the address">{ip}</Copy>)}</dd>
            </>
          )}
          <dt>Created</dt><dd><Age at={pod.metadata.creationTimestamp} /> ago</dd>
        </dl>
      )}
      {containers.length > 0 && <h3>Containers</h3>}
      <ul class="containers">
        {containers.map((container) => (
          <li key={container.name}>
            <strong>{container.name}</strong> <span>{containerSummary(container)}</span>
            <div class="image">{imageOf(pod, container.name)}</div>
          </li>
        ))}
      </ul>
      <Volumes page={page} pod={pod} onAction={onAction} />
      {pod && <UsageSection key={name} title="Pod usage" page={page} pods={[pod]} range={route.range} />}
      <Labels pod={pod} />
      {pod && page.permissions.has("deletePod") && (
        <div class="buttons">
          <button type="button" class="danger" onClick={() => onAction(deletePod(pod, replacement))}>Delete the pod</button>
        </div>
      )}
    </>
  );
}

function containerSummary({ state, restartCount }: ContainerStatus): string {
  const restarts = (restartCount ?? 0) > 0 ? `, ${restartCount}× restarted` : "";
  if (state?.running) return `running${restarts}`;
  const ended = state?.terminated;
  if (ended) return `exit code ${ended.exitCode ?? "?"}${ended.reason === undefined ? "" : ` (${ended.reason})`}${restarts}`;
  return `${state?.waiting?.reason ?? "waiting"}${restarts}`;
}

function imageOf(pod: Pod | undefined, container: string): string {
  const all = [...(pod?.spec?.containers ?? []), ...(pod?.spec?.initContainers ?? [])];
  return all.find((each) => each.name === container)?.image ?? "";
}

function Volumes({ page, pod, onAction }: Pick<Props, "page" | "onAction"> & { pod: Pod | undefined }): VNode | null {
  const claims = (pod?.spec?.volumes ?? []).flatMap((volume) =>
    volume.persistentVolumeClaim ? [{ volume: volume.name, claim: volume.persistentVolumeClaim.claimName }] : []);
  if (claims.length === 0) return null;
  const all = page.store.all("persistentvolumeclaims");
  const mayCopy = page.listed.has("volumesnapshots") && !page.listErrors.has("volumesnapshots");
  return (
    <>
      <h3>Volumes</h3>
      <ul class="volumes">
        {claims.map(({ volume, claim }) => {
          const object = all.get(claim);
          const capacity = object?.status?.capacity?.storage;
          const phase = object?.status?.phase ?? "Pending";
          const pvc = { volume: claim, claim, phase, ...(capacity !== undefined && { capacity }) };
          const snapshots = snapshotsOf(claim, page.store.all("volumesnapshots").values());
          return (
            <li key={volume}>
              <PvcUsage page={page} pvc={pvc} />
              {mayCopy && page.permissions.has("takeSnapshots") && (
                <button type="button" onClick={() => onAction(snapshot(claim, page.namespace, new Date()))}>Snapshot</button>
              )}
              {mayCopy && object && page.permissions.has("createClaims") && snapshots.length > 0 && (
                <button type="button" onClick={() => onAction(restore(object, snapshots, all))}>Restore</button>
              )}
            </li>
          );
        })}
      </ul>
    </>
  );
}

function Labels({ pod }: { pod: Pod | undefined }): VNode | null {
  const labels = Object.entries(pod?.metadata.labels ?? {});
  if (labels.length === 0) return null;
  return (
    <details class="labels">
      <summary>{labels.length} labels</summary>
      <ul>{labels.map(([key, value]) => <li key={key}>{key}={value}</li>)}</ul>
    </details>
  );
}
