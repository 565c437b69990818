/** Draws moments on a time axis. The table beside it has the same content for keyboards and screen readers. */

import { Fragment, type VNode } from "preact";

import { LANES, timeAxis, type Moment } from "../model/moments.ts";
import { clock } from "../model/text.ts";

interface Props {
  moments: Moment[];
  /** The length of the period until `now`, in milliseconds. */
  age: number;
  now: number;
  /** Returns the handler of a click on a mark, if it has one. */
  handlerOf: (moment: Moment) => (() => void) | undefined;
}

export function TimeAxis({ moments, age, now, handlerOf }: Props): VNode {
  const { span, labels } = timeAxis(age);
  const lanes = Object.entries(LANES).map(([lane, label]) => ({ lane, label, own: moments.filter((each) => each.lane === lane) }))
    .filter(({ lane, own }) => own.length > 0 || lane === "Snapshot" || lane === "Backup");
  const summary = lanes.map(({ label, own }) => `${label}: ${own.length}`).join(", ");
  const mark = (moment: Moment) => {
    const { name, time, detail, point } = moment;
    const onClick = handlerOf(moment);
    return (
      <i key={`${name} ${time}`} class={`${point?.note ? "doubtful" : ""} ${onClick ? "restorable" : ""}`} onClick={onClick}
        style={{ right: `${Math.max(0, (now - time) / span) * 100}%` }} title={`${clock(time)} ${name}\n${detail}`.trim()} />
    );
  };
  return (
    <div class="padded">
      <div class="time-axis" role="img" aria-label={`Since ${labels[0]}. ${summary}`}>
        {lanes.map(({ lane, label, own }) => (
          <Fragment key={lane}>
            <span>{label}</span><div class={`lane ${lane.toLowerCase()}`}>{own.map(mark).reverse()}</div>
          </Fragment>
        ))}
        <div class="ticks">{labels.map((label) => <span key={label}>{label}</span>)}</div>
      </div>
    </div>
  );
}
