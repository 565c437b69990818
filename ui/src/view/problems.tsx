/** Firing alerts, each with its explanation and fix. */

import type { VNode } from "preact";

import type { Alert } from "../data/objects.ts";
import type { LiveState } from "../live-state.ts";
import { alertDetails, alertHealth, alertKey, isSilenced, subjectOf, withProgram } from "../model/alert.ts";
import { linkOf } from "../model/links.ts";
import { clock } from "../model/text.ts";
import type { Workload } from "../model/workload.ts";
import { AdvisedCommand } from "./advice.tsx";
import { Age } from "./common.tsx";
import { Section, useLimit } from "./section.tsx";
import { Status } from "./status.tsx";

const INITIAL_PROBLEMS = 5;

interface Props {
  state: LiveState;
  /** The workloads to link to. With none, as on an object's own page, the alerts have no links. */
  workloads: Workload[];
  alerts: Alert[];
  /** Whether to show only summaries, because the view has the explanations elsewhere. */
  isCollapsed?: boolean;
}

export function Alerts({ state, alerts, workloads, isCollapsed }: Props): VNode | null {
  const [shown, more] = useLimit(alerts, INITIAL_PROBLEMS);
  if (alerts.length === 0) return null;
  return (
    <Section title="Alerts" note={`${alerts.length} firing`}>
      <ul class="problems">
        {shown.map((alert) => (
          <AlertItem key={alert.metadata.uid} alert={alert} state={state} isOpen={!isCollapsed && !isSilenced(alert, Date.now())}
            link={workloads.length > 0 ? alertLink(state, alert, workloads) : undefined} />
        ))}
      </ul>
      {more}
    </Section>
  );
}

function alertLink({ status }: LiveState, alert: Alert, workloads: Workload[]): string | undefined {
  const affects = status?.findingsOf([alertKey(alert)]).flatMap((finding) => finding.affects ?? []);
  return linkOf({ ...subjectOf(alert), affects }, workloads);
}

interface AlertProps {
  alert: Alert;
  link: string | undefined;
  state: LiveState;
  isOpen: boolean;
}

function AlertItem({ alert, link, state, isOpen }: AlertProps): VNode {
  const { metadata, spec = {}, status } = alert;
  const health = alertHealth(alert);
  const [before, after] = alertDetails(alert);
  // Alerts about cluster-scoped objects are in kube-system.
  const subject = `${metadata.namespace === "kube-system" ? "" : `${metadata.namespace}/`}${spec.subject?.name}`;
  return (
    <li class={health.state}>
      <div class="headline">
        <Status health={health} />
        <h3>{link ? <a href={link}>{subject}</a> : subject}</h3>
        <span class="muted">{spec.alertName}</span>
        {isSilenced(alert, Date.now()) && (
          <span class="tag">silenced until {clock(Date.parse(status?.silencedUntil ?? ""))}</span>
        )}
        {status?.recovering && <span class="tag">recovering</span>}
        <span class="when">for <Age at={status?.since ?? metadata.creationTimestamp} /></span>
      </div>
      <details open={isOpen}>
        <summary>{spec.summary}</summary>
        <p class="description">{before}</p>
        {spec.command && <AdvisedCommand line={withProgram(spec.command, state.program, state.session.namespace)} />}
        {after && <p class="description">{after}</p>}
      </details>
    </li>
  );
}
