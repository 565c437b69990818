/** The top-level layout: toolbar, workloads, timeline and pod panel. */

import type { VNode } from "preact";
import { useCallback, useEffect, useRef, useState } from "preact/hooks";

import type { Session } from "../data/server.ts";
import type { Action } from "../model/actions.ts";
import type { Entry } from "../model/timeline.ts";
import { Page } from "../page.ts";
import { parseRoute, formatRoute } from "../route.ts";
import { Announcer, useAnnouncer } from "./announcer.tsx";
import { Columns } from "./columns.tsx";
import { StatefulSetCard } from "./stateful-set.tsx";
import { DeploymentCard } from "./deployment.tsx";
import { Namespaces } from "./namespaces.tsx";
import { EmptyState } from "./empty-state.tsx";
import { Panel } from "./panel.tsx";
import { ActionDialog } from "./action-dialog.tsx";
import { ServerList } from "./servers.tsx";
import { TimelineView, useThrottled } from "./timeline.tsx";

export function App({ session }: { session: Session }): VNode {
  const [route, setRoute] = useState(() => parseRoute(location.hash));
  const [action, setAction] = useState<Action>();
  const opener = useRef<HTMLElement | null>(null);
  const announcer = useAnnouncer();
  const namespace = route.namespace ?? (session.namespace || "default");
  const page = usePage(session, namespace, announcer.record);
  const navigate = useCallback((pod?: string) => {
    if (pod !== undefined) opener.current = document.activeElement as HTMLElement | null;
    location.hash = formatRoute({ namespace, ...(pod !== undefined && { pod }) });
  }, [namespace]);
  const close = useCallback(() => {
    navigate();
    opener.current?.focus();
  }, [navigate]);
  useEffect(() => {
    const moved = () => setRoute(parseRoute(location.hash));
    window.addEventListener("hashchange", moved);
    return () => window.removeEventListener("hashchange", moved);
  }, []);
  useEffect(() => {
    document.title = `${namespace} · stead`;
  }, [namespace]);
  const timelineVersion = useThrottled(page?.timeline.version ?? 0);
  const program = session.command ?? "stead";
  return (
    <div class={route.pod === undefined ? "layout" : "layout beside-panel"}>
      <a class="skip" href="#happened" onClick={skip}>Skip to what happened</a>
      <Bar session={session} page={page} namespace={namespace} onNamespace={(name) => {
        location.hash = formatRoute({ namespace: name });
      }} />
      <main aria-label={`Namespace ${namespace}`}>
        {page && <Workloads page={page} selected={route.pod} onSelect={navigate} onAction={setAction} />}
      </main>
      <section class="happened" id="happened" tabIndex={-1} aria-label="Recent events">
        <h2>Recent events</h2>
        {page && <TimelineView timeline={page.timeline} version={timelineVersion} onSelect={(_, name) => navigate(name)} />}
      </section>
      {page && route.pod !== undefined && (
        <Panel page={page} name={route.pod} program={program} onAction={setAction} onClose={close} />
      )}
      {action && (
        <ActionDialog action={action} program={program} onDone={(output) => {
          setAction(undefined);
          if (output) announcer.toast(output);
        }} />
      )}
      <Announcer announcer={announcer} />
    </div>
  );
}

/** Focuses the timeline without changing the URL fragment, which holds the route. */
function skip(event: Event): void {
  event.preventDefault();
  document.getElementById("happened")?.focus();
}

/** Returns the state of a namespace, and renders once per frame with changes. */
function usePage(session: Session, namespace: string, announce: (entry: Entry) => void): Page | undefined {
  const [page, setPage] = useState<Page>();
  const [, draw] = useState(0);
  useEffect(() => {
    const instance = new Page(session, namespace, announce);
    const end = instance.store.onFrame(() => draw((count) => count + 1));
    setPage(instance);
    return () => {
      end();
      instance.close();
    };
  }, [session, namespace]);
  return page?.namespace === namespace ? page : undefined;
}

interface BarProps {
  session: Session;
  page: Page | undefined;
  namespace: string;
  onNamespace: (name: string) => void;
}

function Bar({ session, page, namespace, onNamespace }: BarProps): VNode {
  const connection = page?.connection ?? "connecting";
  const display = { connecting: "connecting…", open: "live", lost: "connection lost: reconnecting" }[connection];
  return (
    <header class="bar">
      <h1><img src="/assets/icon.svg" alt="" width="22" height="22" /> stead</h1>
      <Namespaces namespace={namespace} onNamespace={onNamespace} />
      <span class="context" title={`${session.server}, Kubernetes ${session.serverVersion}, as ${session.user}`}>
        {session.context || session.server}
      </span>
      <span class={`connection ${connection}`} role="status">{display}</span>
    </header>
  );
}

const ORDER = new Intl.Collator(undefined, { numeric: true });

function byName<T extends { metadata: { name: string } }>(objects: Iterable<T>): T[] {
  return [...objects].sort((a, b) => ORDER.compare(a.metadata.name, b.metadata.name));
}

interface WorkloadsProps {
  page: Page;
  selected: string | undefined;
  onSelect: (name: string) => void;
  onAction: (action: Action) => void;
}

function Workloads({ page, selected, ...handlers }: WorkloadsProps): VNode {
  const { store } = page;
  const sets = byName(store.all("statefulsets").values());
  const deployments = byName(store.all("deployments").values());
  const listErrors = [...page.listErrors].filter(([resource]) => resource === "statefulsets" || resource === "pods");
  const selectedIn = (owner: string) => (selected?.startsWith(`${owner}-`) === true ? selected : undefined);
  return (
    <>
      {page.sessionError !== undefined && <p class="error-banner" role="alert">{page.sessionError}</p>}
      {listErrors.map(([resource, message]) => <p key={resource} class="error-banner" role="alert">{message}</p>)}
      <Columns minWidth={450}>
        {sets.map((set) => (
          <StatefulSetCard key={set.metadata.uid} page={page} set={set} version={store.version(set.metadata.uid)} {...handlers}
            selected={selectedIn(set.metadata.name)} />
        ))}
      </Columns>
      {deployments.length > 0 && <h2 class="kind">Deployments <span>interchangeable pods</span></h2>}
      <div class="deployments">
        {deployments.map((deployment) => (
          <DeploymentCard key={deployment.metadata.uid} page={page} deployment={deployment} {...handlers}
            version={store.version(deployment.metadata.uid)} selected={selectedIn(deployment.metadata.name)} />
        ))}
      </div>
      {page.servers && <ServerList servers={page.servers} />}
      {page.hidden.length > 0 && (
        <p class="permission-note">You cannot list {page.hidden.join(", ")}, so explanations may be incomplete.</p>
      )}
      {sets.length === 0 && deployments.length === 0 && page.listed.has("statefulsets") && (
        <EmptyState namespace={page.namespace} />
      )}
    </>
  );
}
