/** The findings of `stead status`, each with its next command, and its branches. */

import type { VNode } from "preact";

import type { Cluster } from "../cluster.ts";
import { messageOf } from "../data/server.ts";
import { fetchStatus } from "../data/status.ts";
import { groupFindings } from "../model/findings.ts";
import { idOf, type Workload } from "../model/workload.ts";
import { Branches } from "./branches.tsx";
import { Command, withCode } from "./common.tsx";
import { useDebounced, usePoll } from "./hooks.ts";
import { Section, useLimit } from "./section.tsx";
import { Status, StatusIcon } from "./status.tsx";

/** The command lists most kinds, so it mostly runs because a workload's health or backup has changed. */
const POLL_INTERVAL = 60_000;
const INITIAL_FINDINGS = 5;
const HEALTH = { broken: { state: "failed", label: "Broken" }, unprotected: { state: "warning", label: "Unprotected" } } as const;

export function Findings({ cluster, workloads }: { cluster: Cluster; workloads: Workload[] }): VNode {
  const { onlyNamespace } = cluster;
  const states = workloads.map((each) => `${idOf(each)} ${each.health.state} ${each.backup === undefined}`);
  const key = useDebounced([onlyNamespace, ...states].join());
  const { value: report, error } = usePoll(key, POLL_INTERVAL, () => fetchStatus(onlyNamespace));
  const value = report?.findings;
  const [shown, more] = useLimit(groupFindings(value ?? []), INITIAL_FINDINGS);
  if (value === undefined) {
    const text = error ? `The findings cannot be read: ${messageOf(error)}` : "Loading…";
    return <Section title="Findings"><p class="placeholder">{text}</p></Section>;
  }
  const findings = (
    <Section title="Findings" note={error ? "may be outdated" : `${value.length} from stead status`}>
      {value.length === 0 && <p class="placeholder"><StatusIcon state="ready" />Nothing is broken or unprotected.</p>}
      <ul class="problems">
        {shown.map(({ category, subject, message, command }) => (
          <li key={`${category} ${message}`} class={category === "advice" ? "advice" : HEALTH[category].state}>
            <div class="headline">
              {category === "advice" ? <span class="tag">Advice</span> : <Status health={HEALTH[category]} />}
              <h3>{subject}</h3>
            </div>
            <p class="description">{withCode(message)}</p>
            <Command line={command} />
          </li>
        ))}
      </ul>
      {more}
    </Section>
  );
  return <>{findings}<Branches items={report?.branches ?? []} /></>;
}
