/** The compact list: one row for each workload. */

import type { VNode } from "preact";

import { plural } from "../model/text.ts";
import { idOf, imagesOf, nodesOf, type Workload } from "../model/workload.ts";
import { formatRoute } from "../route.ts";
import { Age } from "./common.tsx";
import { Table } from "./section.tsx";
import { Status } from "./status.tsx";

const INITIAL_ROWS = 100;
const MAX_NAMED_NODES = 3;

export function linkTo(workload: Workload): string {
  return formatRoute({ namespace: workload.namespace, workload: idOf(workload) });
}

export function WorkloadTable({ workloads, withNamespace }: { workloads: Workload[]; withNamespace?: boolean }): VNode {
  return (
    <Table<Workload> class="workloads" items={workloads} keyOf={({ uid }) => uid} limit={INITIAL_ROWS} columns={{
      Name: (workload) => <a href={linkTo(workload)}>{workload.name}</a>,
      Status: ({ health }) => <span title={health.detail}><Status health={health} /></span>,
      ...(withNamespace && { Namespace: ({ namespace }) => <a href={formatRoute({ namespace })}>{namespace}</a> }),
      Kind: ({ kind }) => kind,
      Summary: ({ summary }) => summary,
      Image: (workload) => imagesOf(workload)[0]?.replace(/^.*\/|@.*$/g, ""),
      Nodes: (workload) => {
        const nodes = nodesOf(workload);
        return nodes.length > MAX_NAMED_NODES ? plural(nodes.length, "node") : nodes.join(", ");
      },
      ...(workloads.some(({ backup }) => backup) && {
        "Last backup": ({ backup, backupProblem }) => (backup ? <><Age at={backup.time} /> ago</> : backupProblem && "none"),
      }),
    }} />
  );
}
