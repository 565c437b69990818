/** The deleted workloads that `stead status` lists, because their data can still be restored. */

import type { VNode } from "preact";

import { fetchPermissions } from "../data/permissions.ts";
import { fetchDeleted, type Deleted } from "../data/recovery.ts";
import { isPermanent, messageOf } from "../data/server.ts";
import type { LiveState } from "../live-state.ts";
import type { Action } from "../model/actions.ts";
import { restoreDeleted } from "../model/data-actions.ts";
import { age, commandLine, localTimes } from "../model/text.ts";
import type { Workload } from "../model/workload.ts";
import { formatRoute } from "../route.ts";
import { Command } from "./common.tsx";
import { useDebounced, usePoll } from "./hooks.ts";
import { Section, Table, Warnings } from "./section.tsx";

/** A volume reaches the trash a moment after its workload has gone, which no watch reports. */
const POLL_INTERVAL = 10_000;
const PERMISSION_INTERVAL = 600_000;
const INITIAL_ROWS = 5;

interface Props {
  state: LiveState;
  /** Without one, the list covers the cluster. */
  namespace: string | undefined;
  workloads: Workload[];
  onAction: (action: Action) => void;
}

export function DeletedWorkloads({ state, namespace, workloads, onAction }: Props): VNode | null {
  const key = useDebounced([namespace, ...workloads.map(({ uid }) => uid)].join());
  const { value, error } = usePoll(key, POLL_INTERVAL, async () => (state.session.isStead ? fetchDeleted(namespace) : undefined));
  const items = value?.items ?? [];
  const hasFailed = error !== undefined && !isPermanent(error);
  const warnings = hasFailed ? [`cannot list the deleted workloads: ${messageOf(error)}`] : value?.warnings ?? [];
  if (items.length + warnings.length === 0) return null;
  return (
    <Section title="Deleted workloads" note={String(items.length)}>
      <Warnings texts={warnings} />
      <Table class="stacked copies" items={items} keyOf={(each) => `${each.namespace}/${each.workload}`} limit={INITIAL_ROWS}
        columns={{
          Name: ({ namespace: own, workload }) => (workload.startsWith("ns/") ? workload
            : <a href={formatRoute({ namespace: own, workload })}>{namespace === undefined && `${own}/`}{workload}</a>),
          "Time left": ({ expires }) => (expires === null ? "no limit" : age(new Date().toISOString(), Date.parse(expires))),
          Data: ({ description }) => localTimes(description),
          Action: (deleted) => <Restore deleted={deleted} program={state.program} onAction={onAction} />,
        }} />
    </Section>
  );
}

function Restore({ deleted, program, onAction }: Pick<Props, "onAction"> & { deleted: Deleted; program: string }): VNode | null {
  const { namespace, workload, arguments: args } = deleted;
  const { value: permissions } = usePoll(namespace, PERMISSION_INTERVAL, () => fetchPermissions(namespace));
  if (!permissions?.has("restoreBackups")) return null;
  // The other commands work on a node's disk.
  if (args[0] !== "restore") return <Command line={`${program} ${commandLine(args)}`} />;
  const open = () => onAction(restoreDeleted(deleted));
  return <button type="button" aria-label={`Restore ${workload}`} onClick={open}>Restore…</button>;
}
