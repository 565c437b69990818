/** The side panel with the log of all pods that a workload has or had. */

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";

import type { Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { setOptions } from "../route.ts";
import { Log } from "./log.tsx";

/** The types whose pods `stead logs` finds. */
const TYPES = ["statefulset", "deployment", "daemonset", "replicaset", "job", "cronjob"];

export function LogButton({ page, workload }: { page: Page; workload: Workload }): VNode | null {
  if (!page.permissions.has("readLogs") || !TYPES.includes(workload.type.replace(/\.apps$/, ""))) return null;
  return <button type="button" id="workload-log" onClick={() => setOptions({ tab: "log" })}>Log</button>;
}

export function LogPanel({ page, target, workload }: { page: Page; target: string; workload: Workload | undefined }): VNode {
  const title = useRef<HTMLHeadingElement>(null);
  useEffect(() => title.current?.focus(), []);
  const close = () => {
    setOptions({ tab: "" });
    document.getElementById("workload-log")?.focus();
  };
  return (
    <section class="panel" aria-labelledby="panel-title" onKeyDown={(event) => event.key === "Escape" && close()}>
      <header>
        <h2 id="panel-title" ref={title} tabIndex={-1}>Log of {target}</h2>
        <button type="button" class="close" onClick={close} aria-label="Close">✕</button>
      </header>
      <div class="tab-panel"><Log page={page} target={target} workload={workload} /></div>
    </section>
  );
}
