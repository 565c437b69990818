/** The sparklines on a workload's card. */

import type { VNode } from "preact";

import type { History } from "../data/usage.ts";
import { bytes, cores } from "../model/text.ts";

const METRICS = [
  { key: "cpu", name: "CPU", format: cores },
  { key: "memory", name: "Memory", format: bytes },
  { key: "disk", name: "Volumes", format: bytes },
] as const;

/** Plots each metric that has samples. */
export function Plots({ history }: { history: History | undefined }): VNode | null {
  const known = METRICS.map((metric) => ({ ...metric, values: history?.[metric.key].filter((value) => value !== null) ?? [] }))
    .filter(({ values }) => values.length > 0);
  if (known.length === 0) return null;
  return (
    <dl class="plots">
      {known.map(({ name, format, values }) => {
        const top = Math.max(...values) * 1.15 || 1;
        const line = values.length > 1 ? values : [...values, ...values];
        return (
          <div key={name}>
            <dt>{name}</dt>
            <dd>
              {format(values.at(-1) ?? 0)}
              <svg viewBox={`0 0 ${line.length - 1} 1`} preserveAspectRatio="none" aria-hidden="true">
                <polyline points={line.map((value, index) => `${index},${(1 - value / top).toFixed(2)}`).join(" ")} />
              </svg>
            </dd>
          </div>
        );
      })}
    </dl>
  );
}
