/** The top-level layout: the toolbar, the view that the route selects, and the dialog for actions. */

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { Cluster } from "../cluster.ts";
import type { Session } from "../data/server.ts";
import type { LiveState } from "../live-state.ts";
import type { Action } from "../model/actions.ts";
import { WORKLOAD_RESOURCES } from "../model/workload.ts";
import { Page } from "../page.ts";
import { formatRoute, parseRoute, type Route } from "../route.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { Announcer, useAnnouncer } from "./announcer.tsx";
import { Copy } from "./common.tsx";
import { useLive } from "./hooks.ts";
import { NamespaceView } from "./namespace.tsx";
import { Namespaces } from "./namespaces.tsx";
import { NodePage } from "./node-page.tsx";
import { Overview } from "./overview.tsx";

const CONNECTION_LABELS = { connecting: "connecting…", open: "live", lost: "connection lost: reconnecting" };

export function App({ session }: { session: Session }): VNode {
  const route = useRoute();
  const { namespace, workload, node } = route;
  const [action, onAction] = useState<Action>();
  const announcer = useAnnouncer();
  const main = useRef<HTMLElement>(null);
  const state = useLive(namespace ?? "", () =>
    (namespace === undefined ? new Cluster(session) : new Page(session, namespace, announcer.record)));
  useLayoutEffect(() => {
    document.title = [workload, namespace ?? node ?? "Overview", "stead"].filter(Boolean).join(" · ");
    onAction(undefined);
    window.scrollTo(0, 0);
    // The link that had the focus is gone.
    if (document.activeElement === document.body) main.current?.focus({ preventScroll: true });
  }, [namespace, workload, node]);
  const { denial } = state;
  const errors = denial ? [denial] : [state.listErrors.get("statefulsets")?.message, state.listErrors.get("pods")?.message];
  return (
    <>
      <Bar state={state} route={route} />
      <main class="stack" ref={main} tabIndex={-1}>
        {denial && <h1>No access</h1>}
        {errors.map((message) => message && <p key={message} class="error-banner" role="alert">{message}</p>)}
        {denial ? null : !state.hasLoaded(WORKLOAD_RESOURCES) ? <p class="muted">Loading…</p>
          : state instanceof Page ? <NamespaceView key={namespace} page={state} route={route} onAction={onAction} />
            : node ? <NodePage key={node} cluster={state} name={node} onAction={onAction} />
              : <Overview cluster={state} filter={route} onAction={onAction} />}
        {!denial && state.hidden.length > 0 && (
          <p class="muted">You cannot list {state.hidden.join(", ")}, so explanations may be incomplete.</p>
        )}
      </main>
      {action && (
        <ActionDialog action={action} state={state} onDone={(output) => {
          onAction(undefined);
          if (output) announcer.toast(output);
        }} />
      )}
      <Announcer announcer={announcer} />
    </>
  );
}

function useRoute(): Route {
  const [route, setRoute] = useState(() => parseRoute(location.hash));
  useLayoutEffect(() => {
    const moved = () => setRoute(parseRoute(location.hash));
    window.addEventListener("hashchange", moved);
    return () => window.removeEventListener("hashchange", moved);
  }, []);
  return route;
}

function Bar({ state: { session, connection, denial }, route }: { state: LiveState; route: Route }): VNode {
  return (
    <header class="bar">
      <a class="brand" href="#/"><img src="/assets/icon.svg" alt="" width="22" height="22" /> stead</a>
      <Namespaces namespace={route.namespace ?? ""} onNamespace={(namespace) => {
        location.hash = formatRoute({ namespace });
      }} />
      <span class="context" title={`${session.server}, Kubernetes ${session.serverVersion}`}>
        {[session.context || session.server, session.user].filter(Boolean).join(" · ")}
      </span>
      <span class={`connection ${denial ? "lost" : connection}`} role="status">
        {denial ? "no access" : CONNECTION_LABELS[connection]}
      </span>
      <Copy text={`${location.origin}/${formatRoute(route)}`} what="link">Copy link</Copy>
    </header>
  );
}
