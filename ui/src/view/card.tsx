/** The card of a workload: its header, explanation and pods. */

import type { VNode } from "preact";
import { useRef } from "preact/hooks";

import type { Action } from "../model/actions.ts";
import { imagesOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { Actions } from "./actions.tsx";
import { Causes } from "./causes.tsx";
import { Age, useVisible } from "./common.tsx";
import { Runs } from "./jobs.tsx";
import { LogButton } from "./log-panel.tsx";
import { Plots } from "./plots.tsx";
import { PodChips, PodList } from "./pods.tsx";
import { SetReplicas } from "./stateful-set.tsx";
import { Status } from "./status.tsx";
import { linkTo } from "./workload-table.tsx";

export interface Controls {
  page: Page;
  /** The pod in the side panel. */
  selected: string | undefined;
  onSelect: (pod: string) => void;
  onAction: (action: Action) => void;
}

export type WorkloadProps = Controls & { workload: Workload };

export function Card(props: WorkloadProps): VNode {
  const { page, workload } = props;
  const [element, visible] = useVisible();
  const content = useRef<VNode | undefined>(undefined);
  // Off-screen cards reuse their last rendering.
  if (visible || content.current === undefined) {
    const { backup } = workload;
    content.current = (
      <>
        <WorkloadHeader {...props} title={<h2><a href={linkTo(workload)}>{workload.name}</a></h2>} />
        <WorkloadPods {...props} isCompact />
        {backup && <p class="card-note"><span>Last complete backup: {backup.id}, <Age at={backup.time} /> ago</span></p>}
        {!workload.runs && <Plots history={page.usage.history(workload.uid)} />}
      </>
    );
  }
  return <article class="card box" ref={element} aria-label={`${workload.kind} ${workload.name}`}>{content.current}</article>;
}

/** `children` are the buttons that only the workload's page has, and that the button for its log precedes. */
export function WorkloadHeader({ title, children, ...props }: WorkloadProps & { title: VNode; children?: VNode }): VNode {
  const { workload } = props;
  const group = workload.type.split(".").slice(1).join(".");
  const owner = workload.object?.metadata.ownerReferences?.[0];
  const facts = [
    group ? `${workload.kind} (${group})` : workload.kind, workload.summary, imagesOf(workload).join(", "),
    owner && `owned by ${owner.kind} ${owner.name}`,
  ];
  return (
    <header class="workload-header">
      {title}
      <Status health={workload.health} />
      <Actions {...props}>{children && <><LogButton {...props} />{children}</>}</Actions>
      <p>{facts.filter(Boolean).join(" · ")}</p>
    </header>
  );
}

export function WorkloadPods({ workload, isCompact, ...controls }: WorkloadProps & { isCompact?: boolean }): VNode {
  const { type, object, uid, runs, pods, health } = workload;
  const { page } = controls;
  return (
    <>
      <Causes causes={page.explain(workload)} state={health.state} />
      {type === "statefulset" && object ? <SetReplicas {...controls} set={object} version={page.store.version(uid)} />
        : runs ? <Runs {...controls} runs={runs} />
          : type === "deployment" && isCompact ? <PodChips {...controls} pods={pods} /> : <PodList {...controls} pods={pods} />}
    </>
  );
}
