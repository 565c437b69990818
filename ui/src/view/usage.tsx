/** The CPU, memory and volume usage of a workload or pod, over up to a week. */

import type { VNode } from "preact";
import { useMemo } from "preact/hooks";

import { fetchUsage, fetchUsageOf, type UsageHistories } from "../data/history.ts";
import type { Pod } from "../data/objects.ts";
import { chartOf } from "../model/chart.ts";
import { claimsOf } from "../model/pod.ts";
import { bytes, clock, cores } from "../model/text.ts";
import type { Page } from "../page.ts";
import { setOptions } from "../route.ts";
import { ChartView } from "./chart.tsx";
import { usePoll } from "./hooks.ts";
import { Choice, Section } from "./section.tsx";

const POLL_INTERVAL = 30_000;
/** The longest regular interval between the samples that the page takes itself. */
const LIVE_STEP_SECONDS = 15;
const RANGES = { "1h": "Hour", "24h": "Day", "7d": "Week" };
const METRICS = [
  { metric: "cpu", title: "CPU", format: cores },
  { metric: "memory", title: "Memory", format: bytes },
  { metric: "used", title: "Volumes", format: bytes },
] as const;

interface Props {
  title: string;
  page: Page;
  /** The StatefulSet or Deployment, whose history includes its earlier pods. */
  owner?: { kind: string; name: string };
  pods: Pod[];
  range: string | undefined;
}

export function UsageSection({ title, page, owner, pods, range = "" }: Props): VNode {
  const since = Object.hasOwn(RANGES, range) ? range : "7d";
  const names = pods.map((pod) => pod.metadata.name);
  const subject = owner ? `${owner.kind}/${owner.name}` : names.join();
  const { value, error } = usePoll(`${since} ${subject}`, POLL_INTERVAL, () => (owner === undefined
    ? fetchUsageOf(page.namespace, names, pods.flatMap(claimsOf), since)
    : fetchUsage(page.namespace, { ...owner, since })));
  const charts = useMemo(() => METRICS.flatMap(({ metric, ...labels }) => {
    const chart = (value && chartOf(value, metric)) ?? chartOf(liveUsage(page, names), metric);
    return chart ? [{ ...labels, chart }] : [];
  }), [value, page.usage.sampledAt]);
  const first = charts[0]?.chart.at[0];
  const note = error && !value ? "since this page was opened" : first === undefined ? "" : `since ${clock(first * 1000)}`;
  const ranges = <Choice label="Time range" options={RANGES} value={since} onChange={(range) => setOptions({ range })} />;
  return (
    <Section title={title} note={note} tools={value && ranges}>
      {charts.length === 0 ? <p class="placeholder">No measurements yet.</p>
        : <div class="charts">{charts.map((chart) => <ChartView key={chart.title} {...chart} />)}</div>}
    </Section>
  );
}

/** Returns the samples that the page has taken, for clusters that record none. */
function liveUsage({ usage }: Page, pods: string[]): UsageHistories {
  const items = pods.map((name) => {
    const { at = [], cpu = [], memory = [], disk = [] } = usage.history(`pod ${name}`) ?? {};
    const points = at.map((time, index) => ({ time, cpu: cpu[index], memory: memory[index], used: disk[index] }));
    return { metadata: { name }, points };
  });
  return { stepSeconds: LIVE_STEP_SECONDS, items };
}
