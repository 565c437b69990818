/** Groups a namespace's pods into workloads: the built-in controllers, other owners, and pods without an owner. */

import {
  controllerOf, groupBy, newestFirst,
  type Alert, type Deployment, type KubeObject, type OwnerReference, type Pod, type PodTemplate, type StatefulSet,
} from "../data/objects.ts";
import type { DataOwner, Finding, LastBackup } from "../data/status.ts";
import type { Resource, Store } from "../data/store.ts";
import { alertKey, firingAlerts } from "./alert.ts";
import { objectKey, type StatusIndex } from "./findings.ts";
import { cronJobHealth, jobHealth, replicatedHealth, type Health, type Run, type Verdict } from "./health.ts";
import { claimsOf, isReady } from "./pod.ts";
import { REVISION_LABEL } from "./stateful-set.ts";

/** The resources that the views of workloads need. */
export const WORKLOAD_RESOURCES: Resource[] = [
  "statefulsets", "deployments", "replicasets", "jobs", "cronjobs", "pods", "persistentvolumeclaims", "alerts", "backups",
];

export interface Workload {
  kind: string;
  /** The type as on the command line, such as `statefulset` or `cluster.postgresql.cnpg.io`. */
  type: string;
  namespace: string;
  name: string;
  uid: string;
  /** The object, unless only an owner reference to it is known. */
  object?: KubeObject;
  template: PodTemplate | undefined;
  pods: Pod[];
  /** The Jobs of a CronJob, newest first, or the Job itself. */
  runs?: Run[];
  health: Health;
  /** The readiness, completions or schedule. */
  summary: string;
  /** The findings that are about the workload or affect it, the most urgent first. */
  findings: Finding[];
  /** The firing alerts about the workload, its Jobs, pods and PVCs, and about the objects of its findings. */
  alerts: Alert[];
  backup?: LastBackup;
  /** The reason why it has no backup. Both are unset unless `stead status` counts it as a workload with data. */
  backupProblem?: DataOwner["problem"];
}

/** A workload as its objects show it, without the server's reports. */
interface Observed extends Omit<Workload, "health" | "findings" | "alerts"> {
  healthWith: (verdict: Verdict | undefined) => Health;
}

/** Removes an owner's pods from those that are not yet assigned to a workload, and returns them. */
type TakePods = (owner: KubeObject) => Pod[];

/** Returns the workloads in `store`. */
export function workloadsOf(store: Store, now: number, status?: StatusIndex): Workload[] {
  const unassigned = groupBy(store.all("pods").values(), (pod) => ownerOf(pod).uid);
  const take: TakePods = ({ metadata: { uid = "" } }) => {
    const pods = unassigned.get(uid) ?? [];
    unassigned.delete(uid);
    return pods;
  };
  const replicaSets = groupBy(store.all("replicasets").values(), (set) => controllerOf(set)?.uid);
  const builtIn = [
    ...[...store.all("statefulsets").values()].map((set) => fromStatefulSet(set, take(set))),
    ...[...store.all("deployments").values()].map((deployment) =>
      fromDeployment(deployment, (replicaSets.get(deployment.metadata.uid) ?? []).flatMap(take))),
    ...fromJobs(store, take),
  ];
  const alerts = firingAlerts(store.all("alerts").values(), now);
  const others = [...unassigned.values()].flatMap(fromOwner);
  return [...builtIn, ...others].map((observed) => withReports(observed, status, alerts));
}

/** Returns the `objectKey` of a workload. */
export function keyOf({ namespace, kind, name }: Pick<Workload, "namespace" | "kind" | "name">): string {
  return objectKey({ namespace, object: `${kind}/${name}` });
}

/** Returns the `TYPE/NAME` that identifies a workload in its namespace. */
export function idOf({ type, name }: Workload): string {
  return `${type}/${name}`;
}

export function imagesOf({ template }: Workload): string[] {
  return [...new Set(template?.spec?.containers?.flatMap((container) => container.image ?? []))];
}

export function nodesOf({ pods }: Workload): string[] {
  return [...new Set(pods.flatMap((pod) => pod.spec?.nodeName ?? []))].sort();
}

/** Returns a pod's owner, or the pod itself. A static pod's owner is its Node, which is not a workload. */
function ownerOf(pod: Pod): OwnerReference {
  const { name, uid = name, ownerReferences } = pod.metadata;
  const owner = controllerOf(pod) ?? ownerReferences?.[0];
  return owner === undefined || owner.kind === "Node" ? { kind: "Pod", name, uid } : owner;
}

function identity(kind: string, object: KubeObject) {
  const { name, namespace = "", uid = "" } = object.metadata;
  return { kind, type: kind.toLowerCase(), namespace, name, uid, object };
}

function readiness(pods: Pod[], wanted: number): string {
  return `${pods.filter(isReady).length} of ${wanted} ready`;
}

function fromStatefulSet(set: StatefulSet, pods: Pod[]): Observed {
  const wanted = set.spec?.replicas ?? 1;
  const update = set.status?.updateRevision;
  const isRolling = update !== undefined && pods.some((pod) => (pod.metadata.labels?.[REVISION_LABEL] ?? update) !== update);
  return {
    ...identity("StatefulSet", set), template: set.spec?.template, pods, summary: readiness(pods, wanted),
    healthWith: (verdict) => replicatedHealth({ pods, wanted, isRolling }, verdict),
  };
}

function fromDeployment(deployment: Deployment, pods: Pod[]): Observed {
  const { spec, status } = deployment;
  const wanted = spec?.replicas ?? 1;
  const isRolling = pods.filter(isReady).length > (status?.updatedReplicas ?? 0);
  return {
    ...identity("Deployment", deployment), template: spec?.template, pods,
    summary: `${readiness(pods, wanted)}${spec?.paused ? ", paused" : ""}`,
    healthWith: (verdict) => replicatedHealth({ pods, wanted, isRolling }, verdict),
  };
}

/** Returns the CronJobs, and the Jobs that belong to none. */
function fromJobs(store: Store, take: TakePods): Observed[] {
  const all = newestFirst(store.all("jobs").values()).map((job): Run => ({ job, pods: take(job), health: jobHealth(job) }));
  const byOwner = groupBy(all, ({ job }) => job.metadata.ownerReferences?.[0]?.uid);
  const cronJobs = [...store.all("cronjobs").values()].map((cronJob): Observed => {
    const { metadata, spec } = cronJob;
    const runs = byOwner.get(metadata.uid) ?? [];
    byOwner.delete(metadata.uid);
    return {
      ...identity("CronJob", cronJob), template: spec?.jobTemplate?.spec?.template, runs, pods: runs.flatMap((run) => run.pods),
      summary: [spec?.schedule, spec?.timeZone].filter(Boolean).join(" "),
      healthWith: (verdict) => cronJobHealth(cronJob, runs, verdict),
    };
  });
  return cronJobs.concat([...byOwner.values()].flat().map((run) => ({
    ...identity("Job", run.job), template: run.job.spec?.template, runs: [run], pods: run.pods,
    healthWith: (verdict) => jobHealth(run.job, verdict),
    summary: `${run.job.status?.succeeded ?? 0} of ${run.job.spec?.completions ?? 1} succeeded`,
  })));
}

/** Describes the owner of `pods` from their reference, which needs neither its schema nor permission to read it. */
function fromOwner(pods: Pod[]): Observed[] {
  const [first] = pods;
  if (first === undefined) return [];
  const { apiVersion = "", kind, name, uid } = ownerOf(first);
  const wanted = pods.filter((pod) => pod.status?.phase !== "Succeeded").length;
  return [{
    kind, name, uid, pods, template: first, namespace: first.metadata.namespace ?? "",
    type: [kind.toLowerCase(), ...apiVersion.split("/").slice(0, -1)].join("."),
    summary: wanted === 0 ? "" : readiness(pods, wanted),
    healthWith: (verdict) => (wanted === 0 ? { state: "done", label: "Completed" } : replicatedHealth({ pods, wanted }, verdict)),
  }];
}

function withReports({ healthWith, ...observed }: Observed, status: StatusIndex | undefined, firing: Alert[]): Workload {
  const key = keyOf(observed);
  const findings = status?.findingsOf([key]) ?? [];
  const problem = findings.find(({ category }) => category === "broken")?.message;
  const data = status?.dataOf(key);
  return {
    ...observed, findings, backup: data?.backup, backupProblem: data?.problem,
    health: healthWith(status && { problem, isStarting: status.isStarting(key) }),
    alerts: firing.length === 0 ? [] : alertsOf(observed, findings, firing),
  };
}

function alertsOf(workload: Omit<Observed, "healthWith">, findings: Finding[], firing: Alert[]): Alert[] {
  const { namespace, pods, runs = [] } = workload;
  const parts = [
    ...runs.map(({ job }) => `job/${job.metadata.name}`),
    ...pods.map((pod) => `pod/${pod.metadata.name}`),
    ...pods.flatMap(claimsOf).map((claim) => `pvc/${claim}`),
  ];
  const keys = new Set([keyOf(workload), ...findings.map(objectKey), ...parts.map((object) => objectKey({ namespace, object }))]);
  return firing.filter((alert) => keys.has(alertKey(alert)));
}
