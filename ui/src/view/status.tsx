/** Indicators of state. Each state has its own shape and a label, so none depends on colour. */

import type { VNode } from "preact";

import type { Pod } from "../data/objects.ts";
import type { Health } from "../model/health.ts";
import { roleOf, type State } from "../model/pod.ts";

const CIRCLE = "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13z";
const CHECK = "M5 8.2l2.1 2.1L11 6";

/** The outline and the mark of each icon. */
const SHAPES: Record<State, [string, string]> = {
  ready: [CIRCLE, CHECK],
  done: [CIRCLE, CHECK],
  starting: [CIRCLE, "M8 4.6V8l2.3 1.5"],
  warning: ["M8 1.8 14.8 14H1.2z", "M8 6v3.2M8 11.8v.1"],
  failed: ["M2 2h12v12H2z", "M5.5 5.5l5 5m0-5-5 5"],
  terminating: [CIRCLE, "M5 8h6"],
  empty: [CIRCLE, ""],
};

/** The usage at which a volume or disk alert fires. */
const HIGH_PERCENT = 85;

/** A status icon. It is hidden from screen readers, because the adjacent text gives the state. */
export function StatusIcon({ state }: { state: State }): VNode {
  const [outline, mark] = SHAPES[state];
  return (
    <svg class={`status-icon ${state}`} viewBox="0 0 16 16" aria-hidden="true">
      <path class="outline" d={outline} /><path class="mark" d={mark} />
    </svg>
  );
}

export function Status({ health: { state, label } }: { health: Health }): VNode {
  return <span class={`status ${state}`}><StatusIcon state={state} />{label}</span>;
}

export function Role({ pod }: { pod: Pod | undefined }): VNode | null {
  const role = pod && roleOf(pod);
  return role ? <span class={role.isPrimary ? "tag role is-primary" : "tag role"}>{role.name}</span> : null;
}

interface MeterProps {
  used: number | null | undefined;
  capacity: number | undefined;
  format: (capacity: number) => string;
}

/** Shows usage as a bar and a percentage, or only the capacity if the usage is unknown. */
export function Meter({ used, capacity, format }: MeterProps): VNode {
  if (typeof used !== "number" || !capacity) return <span class="muted">{capacity ? format(capacity) : "–"}</span>;
  const percent = Math.round((used / capacity) * 100);
  const isHigh = percent >= HIGH_PERCENT;
  return (
    <span class={isHigh ? "meter high" : "meter"}>
      <span class="track" aria-hidden="true"><i style={{ width: `${Math.min(100, percent)}%` }} /></span>
      <span>{percent} % <span class="muted">of {format(capacity)}</span></span>
      {isHigh && <StatusIcon state="warning" />}
    </span>
  );
}
