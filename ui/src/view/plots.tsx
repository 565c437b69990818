/** Metric charts: small on a StatefulSet's card, larger in the pod panel. */

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";

import type { History } from "../data/usage.ts";
import { bytes, cores } from "../model/text.ts";

export const METRICS = [
  { key: "cpu", name: "CPU", write: cores },
  { key: "memory", name: "Memory", write: bytes },
  { key: "disk", name: "Disk", write: bytes },
] as const;

const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

type Metric = (typeof METRICS)[number];

/** Plots each metric that has samples. `points` signals new samples, because `history` is mutated in place. */
export function Plots({ history, isLarge }: { history: History | undefined; points: number; isLarge?: boolean }): VNode | null {
  const known = METRICS.filter(({ key }) => history?.[key].some((value) => value !== null));
  if (history === undefined || known.length === 0) return null;
  return (
    <dl class={isLarge === true ? "plots large" : "plots"}>
      {known.map((metric) => (
        <div key={metric.key} class={`plot-of ${metric.key}`}>
          <dt>{metric.name}</dt>
          <dd>
            <span class="metric">{metric.write(last(history[metric.key]))}</span>
            <Plot history={history} metric={metric} points={history.at.length} isLarge={isLarge === true} />
          </dd>
        </div>
      ))}
    </dl>
  );
}

function last(column: (number | null)[]): number {
  return column.findLast((value) => value !== null) ?? 0;
}

interface PlotProps {
  history: History;
  metric: Metric;
  points: number;
  isLarge: boolean;
}

function Plot({ history, metric, points, isLarge }: PlotProps): VNode {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const data = (): uPlot.AlignedData => [history.at, history[metric.key]];
  useEffect(() => {
    const parent = element.current;
    if (parent === null) return undefined;
    const instance = new uPlot(options(metric, parent, isLarge), data(), parent);
    plot.current = instance;
    const observer = new ResizeObserver(() => instance.setSize({ width: parent.clientWidth, height: parent.clientHeight }));
    observer.observe(parent);
    const colours = matchMedia("(prefers-color-scheme: dark)");
    const repaint = () => instance.redraw(false);
    colours.addEventListener("change", repaint);
    return () => {
      colours.removeEventListener("change", repaint);
      observer.disconnect();
      instance.destroy();
    };
  }, [history, metric, isLarge]);
  useEffect(() => plot.current?.setData(data()), [points]);
  return <div class="plot" ref={element} data-points={points} aria-hidden="true" />;
}

function options(metric: Metric, parent: HTMLElement, isLarge: boolean): uPlot.Options {
  const colour = (name: string) => () => getComputedStyle(parent).getPropertyValue(name);
  const axis: uPlot.Axis = {
    show: isLarge, stroke: colour("--muted"), font: "11px system-ui", ticks: { show: false },
    grid: { stroke: colour("--line"), width: 1 },
  };
  return {
    width: parent.clientWidth || 100, height: parent.clientHeight || 28, legend: { show: false },
    cursor: { show: isLarge, y: false }, padding: isLarge ? [8, 4, 0, 0] : [2, 0, 1, 0],
    scales: {
      // Use a minimum time range, so the first samples are not stretched across the chart.
      x: { range: (_, first, last) => [Math.min(first, last - (isLarge ? 60 : 20)), last] },
      y: { range: (_, __, most) => [0, Math.max(most * 1.15, Number.MIN_VALUE)] },
    },
    axes: [
      { ...axis, grid: { show: false }, space: 80, values: (_, ticks) => ticks.map((at) => TIME.format(at * 1000)) },
      { ...axis, size: 62, values: (_, ticks) => ticks.map((tick) => metric.write(tick)) },
    ],
    series: [{}, { stroke: colour("--plot"), fill: colour("--plot-under"), width: 1.5, points: { show: false } }],
  };
}
