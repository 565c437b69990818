/** The replicas of a StatefulSet in rollout order, highest ordinal first. */

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import type { Page } from "../page.ts";
import { progressText, type Replica, type SetModel } from "../model/stateful-set.ts";
import { Minimap } from "./minimap.tsx";
import { Copy } from "./common.tsx";
import { PodCells } from "./pods.tsx";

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
  const focused = descending.findIndex((replica) => document.activeElement?.id === `replica-${replica.name}`);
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

interface RowProps extends Props {
  replica: Replica;
  top?: number;
  position?: { index: number; of: number };
}

function ReplicaRow({ page, model, replica, selected, onSelect, top, position }: RowProps): VNode {
  const { name, pod, display, condemned, pvcs, progress } = replica;
  const classes = ["row", progress.kind, selected === name && "selected"];
  return (
    <li class={classes.filter(Boolean).join(" ")} data-replica={name} data-state={display.state} data-revision={replica.revision}
      {...(top !== undefined && { style: { top: `${top}px` } })}
      {...(position && { "aria-posinset": position.index, "aria-setsize": position.of })}>
      <PodCells page={page} name={name} pod={pod} display={display} pvcs={pvcs} pending={progressText(replica)}
        selected={selected} onSelect={onSelect}>
        {model.isRolling && <RevisionBadge model={model} replica={replica} />}
        {condemned && <span class="tag">scaled down</span>}
      </PodCells>
      <DnsName page={page} model={model} name={name} />
    </li>
  );
}

function RevisionBadge({ model, replica }: { model: SetModel; replica: Replica }): VNode | null {
  if (replica.revision === undefined) return null;
  const short = shortRevision(model, replica.revision);
  const word = replica.isUpdated ? "new revision" : "old revision";
  return (
    <span class={`revision ${replica.isUpdated ? "new" : "old"}`} title={`${word} ${replica.revision}`}>
      <span class="hidden">{word} </span>{short}
    </span>
  );
}

/** Returns the first six characters of a revision's hash. */
function shortRevision(model: SetModel, revision: string): string {
  return revision.replace(`${model.set.metadata.name}-`, "").slice(0, 6);
}

function DnsName({ page, model, name }: { page: Page; model: SetModel; name: string }): VNode | null {
  const service = model.set.spec?.serviceName ?? "";
  if (service === "") return <span class="dns-name none">no DNS name: spec.serviceName is not set</span>;
  if (page.listed.has("services") && !page.store.all("services").has(service)) {
    return <span class="dns-name none">no DNS name: Service {service} does not exist</span>;
  }
  const host = `${name}.${service}.${page.namespace}.svc`;
  return <span class="dns-name"><Copy text={host} what="the DNS name"><code>{host}</code></Copy></span>;
}
