/** The page of one node. */

import type { VNode } from "preact";

import type { Cluster } from "../cluster.ts";
import { fetchNodeUsage } from "../data/node-usage.ts";
import { trueCondition, type KubeNode, type Pod } from "../data/objects.ts";
import type { Action } from "../model/actions.ts";
import { firingAlerts } from "../model/alert.ts";
import { objectKey } from "../model/findings.ts";
import { cordon, disksOf, drain, isOnNode, nodeHealth, nodeRoles, type NodeDisk } from "../model/node.ts";
import { summarizePod } from "../model/pod.ts";
import { bytes, compareNames, plural, quantity } from "../model/text.ts";
import { formatRoute, volumeLink } from "../route.ts";
import { Activity } from "./activity.tsx";
import { Causes } from "./causes.tsx";
import { Breadcrumbs } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { FindingsOf } from "./findings.tsx";
import { Alerts } from "./problems.tsx";
import { NodeRisks } from "./risks.tsx";
import { Section, Table } from "./section.tsx";
import { Meter, Role, Status } from "./status.tsx";
import { YamlButton } from "./yaml.tsx";

const POLL_INTERVAL = 15_000;
const INITIAL_ROWS = 15;

interface Props {
  cluster: Cluster;
  name: string;
  onAction: (action: Action) => void;
}

export function NodePage(props: Props): VNode {
  const { cluster, name, onAction } = props;
  const node = cluster.store.all("nodes").get(name);
  const { kubeletVersion, osImage, architecture } = node?.status?.nodeInfo ?? {};
  return (
    <>
      <div>
        <Breadcrumbs />
        <header class="workload-header">
          <h1>{name}</h1>
          {node && <Status health={nodeHealth(node)} />}
          {node && (
            <div class="actions" role="group" aria-label={`Actions for ${name}`}>
              {cluster.permissions.has("changeNodes") && (
                <>
                  {cluster.permissions.has("evictPods")
                    && <button type="button" onClick={() => onAction(drain(name))}>Drain…</button>}
                  <button type="button" onClick={() => onAction(cordon(node))}>{cordon(node).verb}</button>
                </>
              )}
              <YamlButton program={cluster.program} objects={[`node/${name}`]} />
            </div>
          )}
          <p>{node ? ["Node", ...nodeRoles(node), kubeletVersion, osImage, architecture].filter(Boolean).join(" · ")
            : cluster.listErrors.get("nodes")?.message ?? (cluster.listed.has("nodes") && `There is no node ${name}.`)}</p>
        </header>
      </div>
      {node && <Details {...props} node={node} />}
    </>
  );
}

function Details({ cluster, name, node }: Props & { node: KubeNode }): VNode {
  const ready = trueCondition(node, "Ready") ? [name] : [];
  const usage = usePoll(ready.join(), POLL_INTERVAL, () => fetchNodeUsage(ready)).value?.get(name);
  const { capacity, addresses = [] } = node.status ?? {};
  const alerts = firingAlerts(cluster.all("alerts"), Date.now())
    .filter(({ spec }) => spec?.subject?.kind === "Node" && spec.subject.name === name);
  const causes = cluster.causesOf({ kind: "Node", name });
  const disks = disksOf(node, usage?.disks ?? []);
  const pods = cluster.all("pods").filter(({ spec }) => spec?.nodeName === name);
  return (
    <>
      <Alerts state={cluster} alerts={alerts} workloads={[]} isCollapsed={causes.length > 0} />
      <FindingsOf state={cluster} keys={[objectKey({ object: `node/${name}` })]} workloads={cluster.workloads(Date.now())} />
      <div class="box">
        <Causes causes={causes} state={nodeHealth(node).state} />
        <dl class="facts padded">
          <dt>CPU</dt>
          <dd><Meter used={usage?.cpu} capacity={quantity(capacity?.cpu)} format={(count) => plural(count, "core")} /></dd>
          <dt>Memory</dt><dd><Meter used={usage?.memory} capacity={quantity(capacity?.memory)} format={bytes} /></dd>
          <dt>Addresses</dt><dd>{addresses.filter(({ type }) => type !== "Hostname").map((each) => each.address).join(", ")}</dd>
        </dl>
      </div>
      <Activity state={cluster} />
      {disks.length > 0 && <Disks disks={disks} />}
      {cluster.session.isStead && <NodeRisks state={cluster} node={name} disks={disks} />}
      {cluster.listed.has("persistentvolumes") && <Volumes cluster={cluster} node={node} />}
      <Pods pods={pods} />
    </>
  );
}

function Disks({ disks }: { disks: NodeDisk[] }): VNode {
  return (
    <Section title="Disks">
      <Table class="stacked" items={disks} keyOf={({ path }) => path} limit={INITIAL_ROWS} columns={{
        Path: ({ path }) => <code>{path || "root file system"}</code>,
        Usage: ({ used, capacity, error }) => (error
          ? <div><Status health={{ state: "failed", label: "Unavailable" }} /><p class="detail">{error}</p></div>
          : <Meter used={used} capacity={capacity} format={bytes} />),
        Free: ({ free }) => (free === undefined ? "–" : bytes(free)),
        ...(disks.some(({ classes }) => classes?.length) && { Classes: ({ classes }: NodeDisk) => classes?.join(", ") }),
      }} />
    </Section>
  );
}

function Volumes({ cluster, node }: { cluster: Cluster; node: KubeNode }): VNode {
  const volumes = cluster.all("persistentvolumes").filter((volume) => isOnNode(volume, node))
    .map((volume) => {
      const claim = volume.status?.phase === "Bound" ? volume.spec?.claimRef : undefined;
      return { ...volume, claim, label: claim ? `${claim.namespace}/${claim.name}` : volume.metadata.name };
    }).sort((a, b) => compareNames(a.label, b.label));
  return (
    <Section title="Volumes" note={String(volumes.length)}>
      {volumes.length === 0 ? <p class="placeholder">No volume is tied to this node.</p> : (
        <Table class="stacked" items={volumes} keyOf={({ metadata }) => metadata.name} limit={INITIAL_ROWS} columns={{
          Name: ({ claim, label }) => (claim ? <a href={volumeLink(claim.namespace, claim.name)}>{label}</a> : label),
          Phase: ({ status }) => status?.phase,
          Size: ({ spec }) => bytes(quantity(spec?.capacity?.storage) ?? 0),
          Class: ({ spec }) => spec?.storageClassName,
        }} />
      )}
    </Section>
  );
}

function Pods({ pods }: { pods: Pod[] }): VNode {
  const label = ({ metadata }: Pod) => `${metadata.namespace}/${metadata.name}`;
  const link = ({ metadata }: Pod) => formatRoute({ namespace: metadata.namespace, pod: metadata.name });
  const sorted = [...pods].sort((a, b) => compareNames(label(a), label(b)));
  return (
    <Section title="Pods" note={String(pods.length)}>
      {pods.length === 0 ? <p class="placeholder">No pods.</p> : (
        <Table class="stacked" items={sorted} keyOf={label} limit={INITIAL_ROWS} columns={{
          Name: (pod) => <><a href={link(pod)}>{label(pod)}</a> <Role pod={pod} /></>,
          State: (pod) => <Status health={{ state: summarizePod(pod).state, label: summarizePod(pod).text }} />,
        }} />
      )}
    </Section>
  );
}
