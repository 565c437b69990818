/** The prediction of `stead risks` for one workload, or for the loss of one node or disk. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { fetchRisks, type Risk } from "../data/history.ts";
import { messageOf } from "../data/server.ts";
import type { LiveState } from "../live-state.ts";
import { withProgram } from "../model/alert.ts";
import type { NodeDisk } from "../model/node.ts";
import type { State } from "../model/pod.ts";
import { commandLine } from "../model/text.ts";
import type { Page } from "../page.ts";
import { AdvisedCommand } from "./advice.tsx";
import { Command, withCode } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { Section, Table } from "./section.tsx";
import { Status } from "./status.tsx";

const POLL_INTERVAL = 15_000;
const INITIAL_ROWS = 8;

export function Risks({ page, kind, name }: { page: Page; kind: string; name: string }): VNode | null {
  const { value, error } = usePoll(`${kind}/${name}`, POLL_INTERVAL, () => fetchRisks(page.namespace, { kind, name }));
  if (!value?.items.length) return null;
  return (
    <Section title="Risks" note={error ? "may be outdated" : "the cost of the next failure"}>
      <RiskTable state={page} items={value.items} heading="If this is lost" labelOf={({ loss }) => loss} />
    </Section>
  );
}

export function NodeRisks({ state, node, disks }: { state: LiveState; node: string; disks: NodeDisk[] }): VNode {
  const [lose, setLose] = useState(`node/${node}`);
  const paths = disks.filter(({ isVolumePath }) => isVolumePath).map(({ path }) => path);
  const tools = paths.length > 0 && (
    <select aria-label="Lost part" value={lose} onChange={(event) => setLose(event.currentTarget.value)}>
      <option value={`node/${node}`}>The whole node</option>
      {paths.map((path) => <option key={path} value={`disk/${node}:${path}`}>Only {path}</option>)}
    </select>
  );
  return (
    <Section title="If it is lost" tools={tools}>
      <Loss key={lose} state={state} lose={lose} />
      <div class="padded"><Command line={`${state.program} ${commandLine(["risks", "-A", "--lose", lose])}`} /></div>
    </Section>
  );
}

function Loss({ state, lose }: { state: LiveState; lose: string }): VNode {
  const { value, error } = usePoll(lose, POLL_INTERVAL, () => fetchRisks(undefined, { lose }));
  if (error || !value) return <p class="placeholder">{error ? `There is no prediction: ${messageOf(error)}` : "Loading…"}</p>;
  const affected = value.items.filter(({ dataLoss, recovery }) => dataLoss.extent !== "None" || recovery.mode !== "Unaffected");
  if (affected.length === 0) return <p class="placeholder">No workload with volumes would stop or lose data.</p>;
  const items = ["failed", "warning", "ready"].flatMap((level) => affected.filter((risk) => stateOf(risk) === level));
  return (
    <RiskTable state={state} items={items} heading="Workload"
      labelOf={({ namespace, name }) => (namespace ? `${namespace}/${name}` : "Control plane")} />
  );
}

interface TableProps {
  state: LiveState;
  items: Risk[];
  heading: string;
  labelOf: (risk: Risk) => string;
}

function RiskTable({ state: { program, session }, items, heading, labelOf }: TableProps): VNode {
  const isFirstWithAdvice = (risk: Risk) => items.find(({ advice }) => advice?.text === risk.advice?.text) === risk;
  return (
    <Table<Risk> class="stacked" items={items} keyOf={(risk) => `${risk.kind} ${labelOf(risk)}`} limit={INITIAL_ROWS} columns={{
      [heading]: (risk) => <Status health={{ state: stateOf(risk), label: labelOf(risk) }} />,
      "Data lost": ({ dataLoss }) => dataLoss.text,
      "Back in service": (risk) => (
        <div>
          {withCode(risk.recovery.text)}
          {isFirstWithAdvice(risk) && risk.advice && <p class="detail">→ {withCode(risk.advice.text)}</p>}
          {risk.advice?.command && <AdvisedCommand line={withProgram(risk.advice.command, program, session.namespace)} />}
        </div>
      ),
    }} />
  );
}

function stateOf({ level, dataLoss, recovery }: Risk): State {
  if (level === "Alert" || dataLoss.extent === "Everything") return "failed";
  return recovery.mode === "Automatic" || recovery.mode === "Unaffected" ? "ready" : "warning";
}
