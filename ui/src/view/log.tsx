/** The log of a pod or of a workload, with the choice of the container and the period. */

import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";

import type { Pod } from "../data/objects.ts";
import { isProblem } from "../model/health.ts";
import { historyTarget, logArguments, PERIODS, type Period } from "../model/log.ts";
import { blockingContainer, containersOf } from "../model/pod.ts";
import { clock, commandLine } from "../model/text.ts";
import type { Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { Command } from "./common.tsx";
import { useDebounced } from "./hooks.ts";
import { LogLines } from "./log-lines.tsx";

interface Props {
  page: Page;
  /** A pod's name, or a workload's `TYPE/NAME`. The object may have been deleted. */
  target: string;
  /** The pod, if the target is one that exists. */
  pod?: Pod;
  /** The target, or the workload of the pod. */
  workload: Workload | undefined;
}

export function Log({ page, target, pod, workload }: Props): VNode {
  const { namespace, program, session } = page;
  const containers = containersOf(pod ?? workload?.template ?? {});
  const hasProblem = workload !== undefined && isProblem(workload.health);
  const [container, setContainer] = useState(blockingContainer(pod ? [pod] : workload?.pods ?? [], hasProblem) ?? containers[0]);
  const [chosen, setPeriod] = useState<Period>("follow");
  const period = pod ? chosen : "history";
  const [typed, setTyped] = useState("");
  const search = useDebounced(typed);
  const args = logArguments({
    namespace, period, isWhole: search !== "",
    target: pod && period === "history" ? historyTarget(pod) : target,
    container: containers.length > 1 ? container : undefined,
  });
  const [loads, setLoads] = useState(0);
  const key = [...args, search, pod?.metadata.uid, hasLog(pod, container), loads].join();
  const readAt = useMemo(() => Date.now(), [key]);
  return (
    <div class="log-of">
      <div class="choices">
        <input type="search" aria-label="Search the log" placeholder="Search the log" value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
          // Escape clears the search before it closes the panel.
          onKeyDown={(event) => typed !== "" && event.stopPropagation()} />
        {containers.length > 1 && (
          <select aria-label="Container" value={container} onChange={(event) => setContainer(event.currentTarget.value)}>
            {containers.map((each) => <option key={each} value={each}>{each}</option>)}
          </select>
        )}
        {pod ? (
          <select aria-label="Period" value={period} onChange={(event) => setPeriod(event.currentTarget.value as Period)}>
            {Object.entries(PERIODS).filter(([value]) => value !== "history" || session.isStead)
              .map(([value, { label }]) => <option key={value} value={value}>{label}</option>)}
          </select>
        ) : session.isStead && <span class="muted">{PERIODS.history.label}</span>}
        {period !== "follow" && (
          <>
            <span class="muted">until {clock(readAt)}</span>
            <button type="button" onClick={() => setLoads(loads + 1)}>Refresh</button>
          </>
        )}
      </div>
      <LogLines key={key} name={target} args={args} search={search} isConnected={page.connection === "open"} />
      <Command line={`${program} logs ${commandLine(args)}${search && ` | grep -iF -e ${commandLine([search])}`}`} />
    </div>
  );
}

/** Returns whether a container has started. Until then, `stead logs` fails. */
function hasLog(pod: Pod | undefined, container: string | undefined): boolean {
  const statuses = [...(pod?.status?.containerStatuses ?? []), ...(pod?.status?.initContainerStatuses ?? [])];
  const { state, lastState } = statuses.find(({ name }) => name === container) ?? {};
  return Boolean(state?.running ?? state?.terminated ?? lastState?.terminated);
}
