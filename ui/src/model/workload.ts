/** Groups a namespace's pods into workloads: the built-in controllers, other owners, and pods without an owner. */

import type { BackupState, Coverage, LastBackup } from "../data/coverage.ts";
import {
  controllerOf, groupBy, newestFirst, trueCondition,
  type Alert, type Deployment, type KubeObject, type OwnerReference, type Pod, type PodTemplate, type StatefulSet,
} from "../data/objects.ts";
import type { Resource, Store } from "../data/store.ts";
import { alertHealth, firingAlerts } from "./alert.ts";
import { skippedPaths } from "./backup.ts";
import {
  byImpact, compareHealth, cronJobHealth, isProblem, jobHealth, replicatedHealth, type Health, type Run,
} from "./health.ts";
import { claimsOf, isReady } from "./pod.ts";
import { REVISION_LABEL } from "./stateful-set.ts";

/** The resources that `workloadsOf` reads. */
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
  /** The firing alerts about the workload, its Jobs, pods and PVCs. */
  alerts: Alert[];
  backup?: LastBackup;
  /** The reason why it has no backup. Both are unset until the leader has reported. */
  backupProblem?: BackupState["problem"];
  /** Whether it has data of its own in PVCs. */
  hasClaims?: boolean;
  /** The data outside PVCs, as the last backup has reported it. */
  unprotected?: string;
}

/** Removes an owner's pods from those that are not yet assigned to a workload, and returns them. */
type TakePods = (owner: KubeObject) => Pod[];

/** Returns the workloads in `store`. `system` has the Backups in kube-system, which may cover all namespaces. */
export function workloadsOf(store: Store, now: number, system?: Store, coverage?: Coverage): Workload[] {
  const unassigned = groupBy(store.all("pods").values(), (pod) => ownerOf(pod).uid);
  const take: TakePods = ({ metadata: { uid = "" } }) => {
    const pods = unassigned.get(uid) ?? [];
    unassigned.delete(uid);
    return pods;
  };
  const replicaSets = groupBy(store.all("replicasets").values(), (set) => controllerOf(set)?.uid);
  const builtIn = [
    ...[...store.all("statefulsets").values()].map((set) => fromStatefulSet(set, take(set), now)),
    ...[...store.all("deployments").values()].map((deployment) =>
      fromDeployment(deployment, (replicaSets.get(deployment.metadata.uid) ?? []).flatMap(take), now)),
    ...fromJobs(store, take, now),
  ];
  const alerts = firingAlerts(store.all("alerts").values(), now);
  const backups = newestFirst([...store.all("backups").values(), ...(system?.all("backups").values() ?? [])]);
  const dataOf = (workload: Workload) => {
    const { type, namespace, name, template, pods, runs } = workload;
    const hasClaims = [template ?? {}, ...pods].flatMap(claimsOf).some((claim) => store.all("persistentvolumeclaims").has(claim));
    const { backup, problem } = coverage?.(workload) ?? {};
    return {
      backup, backupProblem: problem, hasClaims: hasClaims && !runs, unprotected: skippedPaths(type, namespace, name, backups),
    };
  };
  return [...builtIn, ...[...unassigned.values()].flatMap((pods) => fromOwner(pods, now))]
    .map((workload) => ({ ...withAlerts(workload, alerts), ...dataOf(workload) }));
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
  return { kind, type: kind.toLowerCase(), namespace, name, uid, object, alerts: [] };
}

function readiness(pods: Pod[], wanted: number): string {
  return `${pods.filter(isReady).length} of ${wanted} ready`;
}

function changedAt({ metadata, status }: StatefulSet | Deployment): string | undefined {
  return status?.conditions?.flatMap((condition) => condition.lastTransitionTime ?? []).sort().at(-1)
    ?? metadata.creationTimestamp;
}

function fromStatefulSet(set: StatefulSet, pods: Pod[], now: number): Workload {
  const wanted = set.spec?.replicas ?? 1;
  const update = set.status?.updateRevision;
  const isRolling = update !== undefined && pods.some((pod) => (pod.metadata.labels?.[REVISION_LABEL] ?? update) !== update);
  const stalled = trueCondition(set, "Stalled")?.message;
  return {
    ...identity("StatefulSet", set), template: set.spec?.template, pods, summary: readiness(pods, wanted),
    health: replicatedHealth({ pods, wanted, isRolling, stalled, changedAt: changedAt(set) }, now),
  };
}

function fromDeployment(deployment: Deployment, pods: Pod[], now: number): Workload {
  const { spec, status } = deployment;
  const wanted = spec?.replicas ?? 1;
  const isRolling = pods.filter(isReady).length > (status?.updatedReplicas ?? 0);
  const stalled = (trueCondition(deployment, "ReplicaFailure")
    ?? status?.conditions?.find(({ reason }) => reason === "ProgressDeadlineExceeded"))?.message;
  return {
    ...identity("Deployment", deployment), template: spec?.template, pods,
    summary: `${readiness(pods, wanted)}${spec?.paused ? ", paused" : ""}`,
    health: replicatedHealth({ pods, wanted, isRolling, stalled, changedAt: changedAt(deployment) }, now),
  };
}

/** Returns the CronJobs, and the Jobs that belong to none. */
function fromJobs(store: Store, take: TakePods, now: number): Workload[] {
  const all = newestFirst(store.all("jobs").values()).map((job): Run => {
    const pods = take(job);
    return { job, pods, health: jobHealth(job, pods, now) };
  });
  const byOwner = groupBy(all, ({ job }) => job.metadata.ownerReferences?.[0]?.uid);
  const cronJobs = [...store.all("cronjobs").values()].map((cronJob): Workload => {
    const { metadata, spec } = cronJob;
    const runs = byOwner.get(metadata.uid) ?? [];
    byOwner.delete(metadata.uid);
    return {
      ...identity("CronJob", cronJob), template: spec?.jobTemplate?.spec?.template, runs, pods: runs.flatMap((run) => run.pods),
      summary: [spec?.schedule, spec?.timeZone].filter(Boolean).join(" "), health: cronJobHealth(cronJob, runs),
    };
  });
  return cronJobs.concat([...byOwner.values()].flat().map((run) => ({
    ...identity("Job", run.job), template: run.job.spec?.template, runs: [run], pods: run.pods, health: run.health,
    summary: `${run.job.status?.succeeded ?? 0} of ${run.job.spec?.completions ?? 1} succeeded`,
  })));
}

/** Describes the owner of `pods` from their reference, which needs neither its schema nor permission to read it. */
function fromOwner(pods: Pod[], now: number): Workload[] {
  const [first] = pods;
  if (first === undefined) return [];
  const { apiVersion = "", kind, name, uid } = ownerOf(first);
  const wanted = pods.filter((pod) => pod.status?.phase !== "Succeeded").length;
  return [{
    kind, name, uid, pods, template: first, alerts: [], namespace: first.metadata.namespace ?? "",
    type: [kind.toLowerCase(), ...apiVersion.split("/").slice(0, -1)].join("."),
    summary: wanted === 0 ? "" : readiness(pods, wanted),
    health: wanted === 0 ? { state: "done", label: "Completed" } : replicatedHealth({ pods, wanted }, now),
  }];
}

function withAlerts(workload: Workload, firing: Alert[]): Workload {
  if (firing.length === 0) return workload;
  const { kind, name, pods, runs = [], health } = workload;
  const subjects = new Set([
    `${kind}/${name}`, ...runs.map(({ job }) => `Job/${job.metadata.name}`), ...pods.map((pod) => `Pod/${pod.metadata.name}`),
    ...pods.flatMap(claimsOf).map((claim) => `PersistentVolumeClaim/${claim}`),
  ]);
  const alerts = firing.filter(({ spec }) => subjects.has(`${spec?.subject?.kind}/${spec?.subject?.name}`));
  const [worst] = alerts.map(alertHealth).sort(compareHealth);
  if (worst === undefined || isProblem(health)) return { ...workload, alerts };
  const isDown = health.state === "starting" && !pods.some(isReady);
  return { ...workload, alerts, health: workload.runs ? worst : byImpact({ ...worst, label: "Warning" }, isDown) };
}
