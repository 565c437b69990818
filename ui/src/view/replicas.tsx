/** The replicas of a StatefulSet in rollout order, highest ordinal first. */

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import type { Page } from "../page.ts";
import { progressText, type Replica, type SetModel, type ReplicaPvc } from "../model/stateful-set.ts";
import { bytes, quantity } from "../model/text.ts";
import { Causes } from "./causes.tsx";
import { Minimap } from "./minimap.tsx";
import { Age, Copy, StatusIcon } from "./common.tsx";

/** Longer lists scroll, and only their visible rows are rendered. */
const MAX_STATIC_ROWS = 16;
const OVERSCAN_ROWS = 4;

interface Props {
  page: Page;
  model: SetModel;
  selected: string | undefined;
  onSelect: (name: string) => void;
}

export function ReplicaList(props: Props): VNode {
  const { model } = props;
  const descending = [...model.replicas].reverse();
  if (descending.length > MAX_STATIC_ROWS) return <VirtualList {...props} descending={descending} />;
  return (
    <ol class="rows" reversed>
      {descending.map((replica) => <ReplicaRow key={replica.ordinal} {...props} replica={replica} />)}
    </ol>
  );
}

function VirtualList({ descending, ...props }: Props & { descending: Replica[] }): VNode {
  const scroller = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 480, row: 56 });
  const measure = () => {
    const element = scroller.current;
    if (element === null) return;
    const row = parseFloat(getComputedStyle(element).getPropertyValue("--row")) || 56;
    setView({ top: element.scrollTop, height: element.clientHeight, row });
  };
  useLayoutEffect(measure, []);
  useEffect(() => {
    const observer = new ResizeObserver(measure);
    if (scroller.current) observer.observe(scroller.current);
    return () => observer.disconnect();
  }, []);
  const first = Math.max(0, Math.floor(view.top / view.row) - OVERSCAN_ROWS);
  const last = Math.min(descending.length, Math.ceil((view.top + view.height) / view.row) + OVERSCAN_ROWS);
  // Keep the focused row mounted when it scrolls out of view.
  const focused = descending.findIndex((replica) => document.activeElement?.id === idOf(replica));
  const drawn = descending.map((replica, index) => ({ replica, index })).slice(first, last);
  if (focused !== -1 && (focused < first || focused >= last)) {
    const replica = descending[focused];
    if (replica) drawn.push({ replica, index: focused });
  }
  const scrollToRow = (index: number) => scroller.current?.scrollTo({ top: index * view.row - view.height / 2 });
  return (
    <>
      <Minimap descending={descending} onPick={scrollToRow} />
      <div class="virtual-list" ref={scroller} onScroll={measure} tabIndex={0} role="group" aria-label="Replicas, scrollable">
        <ol class="rows" style={{ height: `${descending.length * view.row}px` }}>
          {drawn.map(({ replica, index }) => (
            <ReplicaRow key={replica.ordinal} {...props} replica={replica} top={index * view.row}
              position={{ index: index + 1, of: descending.length }} />
          ))}
        </ol>
      </div>
    </>
  );
}

function idOf({ name }: Replica): string {
  return `replica-${name}`;
}

interface RowProps extends Props {
  replica: Replica;
  top?: number;
  position?: { index: number; of: number };
}

function ReplicaRow({ page, model, replica, selected, onSelect, top, position }: RowProps): VNode {
  const { ordinal, name, display, condemned, pvcs, progress } = replica;
  const pending = progressText(replica);
  const revision = model.isRolling && replica.pod !== undefined && (replica.isUpdated ? "updated" : "outdated");
  const classes = ["row", display.state, progress.kind, revision, condemned && "condemned", selected === name && "selected"];
  return (
    <li class={classes.filter(Boolean).join(" ")} data-replica={name} data-state={display.state} data-revision={replica.revision}
      {...(top !== undefined && { style: { top: `${top}px` } })}
      {...(position && { "aria-posinset": position.index, "aria-setsize": position.of })}>
      <button type="button" class="replica-button" id={idOf(replica)} onClick={() => onSelect(name)}
        aria-expanded={selected === name} onKeyDown={moveFocus}>
        <span class="ordinal" aria-hidden="true">{ordinal}</span>
        <StatusIcon state={display.state} isOld={!replica.isUpdated && replica.pod !== undefined} />
        <span class="subject">
          <span class="name">{name}</span>{" "}
          {model.isRolling && <RevisionBadge model={model} replica={replica} />}
          {condemned && <span class="badge">scaled down</span>}
        </span>
        <span class="progress">
          <span class="state">{display.text}</span>{" "}
          {pending === "" && display.since !== undefined && <span class="since">for <Age at={display.since} /></span>}
          {display.restarts > 0 && <span class="restarts"> · {display.restarts}× restarted</span>}
          {pending !== "" && <span class="step">{pending}</span>}
        </span>
      </button>
      <div class="replica-details">
        {pvcs.map((pvc) => <PvcUsage key={pvc.claim} page={page} pvc={pvc} />)}
        <DnsName page={page} model={model} name={name} />
      </div>
      {top === undefined && <Causes causes={page.why("Pod", name)} isFailure={display.state === "failed"} />}
    </li>
  );
}

/** Moves the focus between replicas with the arrow keys. */
function moveFocus(event: KeyboardEvent): void {
  const step = { ArrowUp: "previousElementSibling", ArrowDown: "nextElementSibling" }[event.key];
  if (step === undefined) return;
  const row = (event.currentTarget as HTMLElement).closest("li");
  const neighbour = step === "nextElementSibling" ? row?.nextElementSibling : row?.previousElementSibling;
  const button = neighbour?.querySelector<HTMLElement>(".replica-button");
  if (!button) return;
  event.preventDefault();
  button.focus();
}

function RevisionBadge({ model, replica }: { model: SetModel; replica: Replica }): VNode | null {
  if (replica.revision === undefined) return null;
  const short = shortRevision(model, replica.revision);
  const word = !model.isRolling ? "revision" : replica.isUpdated ? "new revision" : "old revision";
  return (
    <span class={`revision ${replica.isUpdated ? "new" : "old"}`} title={`${word} ${replica.revision}`}>
      <span class="hidden">{word} </span>{short}
    </span>
  );
}

/** Returns the first six characters of a revision's hash. */
export function shortRevision(model: SetModel, revision: string): string {
  return revision.replace(`${model.set.metadata.name}-`, "").slice(0, 6);
}

export function PvcUsage({ page, pvc }: { page: Page; pvc: ReplicaPvc }): VNode {
  const fill = page.usage.volumes.get(pvc.claim);
  // Prefer the PVC's capacity: a directory volume reports the size of the whole file system.
  const whole = quantity(pvc.capacity) || fill?.capacity || 0;
  const percent = fill && whole > 0 ? Math.min(100, Math.round((fill.used / whole) * 100)) : undefined;
  const size = quantity(pvc.capacity);
  const text = fill ? `${percent ?? 0} % of ${bytes(whole)}` : size === undefined ? "" : bytes(size);
  return (
    <span class={`pvc ${pvc.phase === "Bound" ? "" : "unbound"}`}
      title={`${pvc.claim}: ${fill ? `${bytes(fill.used)} used` : pvc.phase}`}>
      <span class="pvc-box" aria-hidden="true">
        <i class={percent !== undefined && percent >= 90 ? "full" : ""} style={{ height: `${percent ?? 0}%` }} />
      </span>
      <span class="pvc-name">{pvc.volume}</span>{" "}
      <span class="pvc-size">{pvc.phase === "Bound" ? text : pvc.phase}</span>
    </span>
  );
}

function DnsName({ page, model, name }: { page: Page; model: SetModel; name: string }): VNode | null {
  const service = model.set.spec?.serviceName ?? "";
  if (service === "") return <span class="dns-name none">no DNS name: spec.serviceName is not set</span>;
  if (page.listed.has("services") && !page.store.all("services").has(service)) {
    return <span class="dns-name none">no DNS name: Service {service} does not exist</span>;
  }
  return (
    <span class="dns-name">
      <Copy icon="letter" text={`${name}.${service}.${page.namespace}.svc`} what="the DNS name">{`${name}.${service}`}</Copy>
    </span>
  );
}
