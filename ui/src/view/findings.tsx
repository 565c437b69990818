/** The findings of `stead status`, each with links to its objects and its next command. */

import type { VNode } from "preact";

import type { Finding } from "../data/status.ts";
import type { LiveState } from "../live-state.ts";
import { groupFindings, objectKey } from "../model/findings.ts";
import { linkOf } from "../model/links.ts";
import { claimsOf } from "../model/pod.ts";
import { keyOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { currentPage, parseRoute } from "../route.ts";
import { AdvisedCommand } from "./advice.tsx";
import { Causes } from "./causes.tsx";
import { withCode } from "./common.tsx";
import { Section, useLimit } from "./section.tsx";
import { Status, StatusIcon } from "./status.tsx";

const INITIAL_FINDINGS = 5;
const MAX_OBJECTS = 6;
const HEALTH = { broken: { state: "failed", label: "Broken" }, unprotected: { state: "warning", label: "Unprotected" } } as const;

interface Props {
  state: LiveState;
  workloads: Workload[];
  /** Whether to add the causes of a broken workload that has no alert, because the view shows them nowhere else. */
  withCauses?: boolean;
}

/** All findings of the cluster or of a namespace. */
export function Findings(props: Props): VNode {
  const { status, statusError, isCurrent } = props.state;
  if (status === undefined) {
    const text = statusError ? `The findings cannot be read: ${statusError.message}` : "Loading…";
    return <Section title="Findings"><p class="placeholder">{text}</p></Section>;
  }
  const { findings } = status.report;
  return (
    <Section title="Findings" note={isCurrent ? `${findings.length} from stead status` : "may be outdated"}>
      {findings.length === 0 && (
        <p class="placeholder">
          {isCurrent ? <><StatusIcon state="ready" />Nothing is broken or unprotected.</> : "The last report had none."}
        </p>
      )}
      <FindingList {...props} findings={findings} />
    </Section>
  );
}

/** The findings about some objects of the page's namespace, which are named like `statefulset/db`. */
export function ObjectFindings({ page, objects }: { page: Page; objects: string[] }): VNode | null {
  const keys = objects.map((object) => objectKey({ namespace: page.namespace, object }));
  return <FindingsOf state={page} keys={keys} workloads={page.workloads()} />;
}

/** The findings about a workload and its PVCs, and those that affect it, such as its Services'. */
export function WorkloadFindings({ page, workload }: { page: Page; workload: Workload }): VNode | null {
  const claims = workload.pods.flatMap(claimsOf).map((claim) => objectKey({ namespace: page.namespace, object: `pvc/${claim}` }));
  return <FindingsOf state={page} keys={[keyOf(workload), ...claims]} workloads={page.workloads()} />;
}

/** The findings for some values of `objectKey`. Renders nothing if there are none. */
export function FindingsOf({ keys, ...props }: Props & { keys: string[] }): VNode | null {
  const findings = props.state.status?.findingsOf(keys) ?? [];
  if (findings.length === 0) return null;
  return (
    <Section title="Findings" note={props.state.isCurrent ? `${findings.length} from stead status` : "may be outdated"}>
      <FindingList {...props} findings={findings} />
    </Section>
  );
}

function FindingList({ findings, ...props }: Props & { findings: Finding[] }): VNode {
  const [shown, more] = useLimit(groupFindings(findings), INITIAL_FINDINGS);
  return (
    <>
      <ul class="problems">
        {shown.map((group) => <FindingItem key={`${group[0].category} ${group[0].message}`} {...props} group={group} />)}
      </ul>
      {more}
    </>
  );
}

function FindingItem({ group, state, workloads, withCauses }: Props & { group: [Finding, ...Finding[]] }): VNode {
  const [first] = group;
  const { category, message, command } = first;
  const own = new Set(group.map(objectKey));
  const affected = group.flatMap(({ affects = [] }) => affects).filter((each) => !own.has(objectKey(each)));
  const broken = withCauses && category === "broken" ? workloads.find((each) => keyOf(each) === objectKey(first)) : undefined;
  const causes = broken?.alerts.length === 0 ? state.explain(broken).filter(({ text }) => text !== message) : [];
  return (
    <li class={category === "advice" ? "advice" : HEALTH[category].state}>
      <div class="headline">
        {category === "advice" ? <span class="tag">Advice</span> : <Status health={HEALTH[category]} />}
        <h3><ObjectLinks subjects={group} workloads={workloads} /></h3>
        {affected.length > 0 && <span class="muted">affects <ObjectLinks subjects={affected} workloads={workloads} /></span>}
      </div>
      <p class="description">{withCode(message)}</p>
      {causes.length > 0 ? <Causes causes={causes} /> : <AdvisedCommand line={command} />}
    </li>
  );
}

interface LinksProps {
  subjects: Pick<Finding, "namespace" | "object" | "affects">[];
  workloads: Workload[];
}

function ObjectLinks({ subjects, workloads }: LinksProps): VNode {
  const here = currentPage();
  const links = subjects.slice(0, MAX_OBJECTS).map((subject, index) => {
    const { namespace, object = "Cluster" } = subject;
    const link = linkOf(subject, workloads);
    const name = namespace === undefined || namespace === parseRoute(here).namespace ? object : `${object} (${namespace})`;
    return <>{index > 0 && ", "}{link === undefined || link === here ? name : <a href={link}>{name}</a>}</>;
  });
  return <>{links}{subjects.length > MAX_OBJECTS && ` and ${subjects.length - MAX_OBJECTS} more`}</>;
}
