/** User actions on workloads, pods and volumes. Each is one stead command with a description of its effects. */

import type { Claim, CronJob, Deployment, Pod, ReplicaSet, Revision, Snapshot, StatefulSet } from "../data/objects.ts";
import { controllerOf } from "../data/objects.ts";
import { desiredOrdinals } from "./stateful-set.ts";
import { listed, plural } from "./text.ts";

export type Values = Record<string, string>;

export interface Field {
  name: string;
  label: string;
  value: string;
  kind: "number" | "text" | "time" | "choice";
  choices?: { value: string; label: string }[];
  isShown?: (values: Values) => boolean;
}

/** An action, as shown in the confirmation dialog. */
export interface Action {
  title: string;
  /** The label of the submit button. */
  verb: string;
  fields: Field[];
  /** Returns the arguments to `stead`. */
  args(values: Values): string[];
  /** Returns the command's standard input. */
  stdin?: (values: Values) => string;
  /** Describes the effects of the command. */
  notes(values: Values): string[];
  /** Returns a warning that the user must acknowledge if the command deletes data. */
  dataLoss: (values: Values) => string | undefined;
  /** The flag with which the command must succeed before the user can confirm it. */
  dryRun?: string;
  /** Whether the command asks for confirmation at a terminal. The dialog replaces that. */
  prompts?: boolean;
  /** Whether the command may take long, and so continues after the dialog has closed. */
  isTask?: boolean;
}

export const DEFAULTS = { fields: [], notes: () => [], dataLoss: () => undefined };

/** Returns a field with a label for each value. The first is the default. */
export function choice(name: string, label: string, options: Record<string, string>): Field {
  const choices = Object.entries(options).map(([value, text]) => ({ value, label: text }));
  return { name, label, kind: "choice", choices, value: choices[0]?.value ?? "" };
}

/** Returns the `TYPE/NAME` argument for a workload. */
export function refOf(kind: string, name: string): string {
  return `${kind === "StatefulSet" ? "sts" : "deploy"}/${name}`;
}

/** Scales a Deployment. Its pods are interchangeable, so the dialog does not list those to be deleted. */
export function scaleDeployment(deployment: Deployment): Action {
  return scale("Deployment", deployment);
}

export function scaleSet(set: StatefulSet): Action {
  const { name } = set.metadata;
  const templates = set.spec?.volumeClaimTemplates ?? [];
  const terminating = (values: Values) => condemnedOrdinals(set, Number(values["replicas"]));
  const claims = (values: Values) => terminating(values).flatMap((ordinal) =>
    templates.map((claim) => `${claim.metadata.name}-${name}-${ordinal}`));
  const deletes = set.spec?.persistentVolumeClaimRetentionPolicy?.whenScaled === "Delete";
  return {
    ...scale("StatefulSet", set),
    notes: (values) => {
      const deleted = terminating(values).map((ordinal) => `${name}-${ordinal}`).reverse();
      if (deleted.length === 0) return [];
      const first = `${listed(deleted)} will be deleted, highest ordinal first.`;
      return deletes || templates.length === 0 ? [first] : [first, "Their volumes are retained and reused on scale-up."];
    },
    dataLoss: (values) => {
      const lost = deletes ? claims(values) : [];
      return lost.length === 0 ? undefined
        : `Delete ${plural(lost.length, "volume")} with all data: ${listed(lost)}. The PVC retention policy is Delete.`;
    },
  };
}

function scale(kind: string, set: StatefulSet | Deployment): Action {
  const { name, namespace = "default" } = set.metadata;
  const now = String(set.spec?.replicas ?? 1);
  return {
    ...DEFAULTS, title: `Scale ${name}`, verb: "Scale", dryRun: "--dry-run=server",
    fields: [{ name: "replicas", label: "Replicas", value: now, kind: "number" }],
    args: (values) => ["scale", refOf(kind, name), `--replicas=${values["replicas"] ?? now}`, "-n", namespace],
  };
}

function condemnedOrdinals(set: StatefulSet, replicas: number): number[] {
  return Number.isFinite(replicas) ? desiredOrdinals(set).slice(Math.max(0, replicas)) : [];
}

export function restart(kind: string, set: StatefulSet | Deployment): Action {
  const { name, namespace = "default" } = set.metadata;
  const order = kind === "StatefulSet" ? "one at a time, highest ordinal first; each keeps its volumes"
    : "a few at a time";
  return {
    ...DEFAULTS, title: `Restart ${name}`, verb: "Restart",
    args: () => ["rollout", "restart", refOf(kind, name), "-n", namespace],
    notes: () => [`All pods are replaced, ${order}.`],
  };
}

export function pause(kind: string, set: StatefulSet | Deployment, isPaused: boolean): Action {
  const { name, namespace = "default" } = set.metadata;
  const verb = isPaused ? "resume" : "pause";
  return {
    ...DEFAULTS, title: `${isPaused ? "Resume" : "Pause"} the rollout of ${name}`, verb: isPaused ? "Resume" : "Pause",
    args: () => ["rollout", verb, refOf(kind, name), "-n", namespace],
    notes: () => [isPaused ? "The remaining pods will be updated."
      : "No more pods are updated until the rollout is resumed."],
  };
}

/** Rolls back to one of the `earlier` revisions, which are ordered newest first. */
export function undo(kind: string, set: StatefulSet | Deployment, earlier: { revision: number; label: string }[]): Action {
  const { name, namespace = "default" } = set.metadata;
  const choices = earlier.map(({ revision, label }) => ({ value: String(revision), label }));
  return {
    ...DEFAULTS, title: `Roll ${name} back`, verb: "Roll back",
    fields: [{ name: "revision", label: "To revision", value: choices[0]?.value ?? "", kind: "choice", choices }],
    args: (values) => ["rollout", "undo", refOf(kind, name), `--to-revision=${values["revision"] ?? ""}`, "-n", namespace],
    notes: () => ["The pods are replaced by those of the earlier revision. Volume data is not rolled back."],
  };
}

/** Returns to the revision and the data from before the last update. The dry run names everything that changes. */
export function undoWithData(kind: string, { metadata }: StatefulSet | Deployment): Action {
  const { name, namespace = "default" } = metadata;
  return {
    ...DEFAULTS, title: `Undo the last update of ${name} with its data`, verb: "Undo", dryRun: "--dry-run", prompts: true,
    isTask: true,
    args: () => ["rollout", "undo", refOf(kind, name), "--with-data", "-n", namespace],
    dataLoss: () => "Replace the current data as the plan describes.",
  };
}

/** Returns the StatefulSet's revisions other than the update revision, newest first. */
export function earlierRevisions(set: StatefulSet, revisions: Iterable<Revision>): { revision: number; label: string }[] {
  const owned = [...revisions].filter((revision) =>
    revision.metadata.ownerReferences?.some((owner) => owner.uid === set.metadata.uid)
    && revision.metadata.name !== set.status?.updateRevision && revision.revision !== undefined);
  return owned.sort((a, b) => (b.revision ?? 0) - (a.revision ?? 0))
    .map(({ revision = 0, metadata }) => ({ revision, label: `${revision} (${metadata.name})` }));
}

export function deploymentRevision(set: ReplicaSet | undefined): number {
  return Number(set?.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);
}

/** Returns the Deployment's revisions other than the latest, newest first. */
export function earlierReplicaSets(deployment: Deployment, sets: Iterable<ReplicaSet>): { revision: number; label: string }[] {
  return [...sets].filter((set) => controllerOf(set)?.uid === deployment.metadata.uid && deploymentRevision(set) > 0)
    .map((set) => ({ revision: deploymentRevision(set), label: `${deploymentRevision(set)} (${set.metadata.name})` }))
    .sort((a, b) => b.revision - a.revision).slice(1);
}

/** Creates a Job from a CronJob. */
export function runNow(cronJob: CronJob, at: Date): Action {
  const { name, namespace = "default" } = cronJob.metadata;
  // A CronJob's name leaves 11 characters for the suffix.
  const job = `${name}-${at.getTime().toString(36)}`;
  return {
    ...DEFAULTS, title: `Run ${name} now`, verb: "Run",
    args: () => ["create", "job", job, `--from=cronjob/${name}`, "-n", namespace],
    notes: () => ["The Job starts even if another one is running. The schedule is unchanged."],
  };
}

/** Suspends a CronJob, or resumes a suspended one. */
export function suspend(cronJob: CronJob): Action {
  const { name, namespace = "default" } = cronJob.metadata;
  const suspend = cronJob.spec?.suspend !== true;
  const verb = suspend ? "Suspend" : "Resume";
  return {
    ...DEFAULTS, title: `${verb} ${name}`, verb,
    args: () => ["patch", `cronjob/${name}`, "-p", JSON.stringify({ spec: { suspend } }), "-n", namespace],
    notes: () => [suspend ? "No more Jobs are created. Running Jobs continue." : "A missed run may start immediately."],
  };
}

export function deletePod(pod: Pod, replacement: "same" | "other" | "never"): Action {
  const { name, namespace = "default" } = pod.metadata;
  const notes = {
    same: `The pod is recreated with the same name and the same volumes.`, other: "A new pod replaces it.",
    never: "The pod has no controller and will not be recreated.",
  };
  return {
    ...DEFAULTS, title: `Delete ${name}`, verb: "Delete the pod",
    // Do not wait: the UI shows the pod terminating.
    args: () => ["delete", "pod", name, "-n", namespace, "--wait=false"],
    notes: () => [notes[replacement]],
  };
}

/** Snapshots and restores use manifests, so they work on any cluster with the VolumeSnapshot API. */
const CREATE = (namespace: string) => () => ["create", "-f", "-", "-n", namespace];

export function snapshot(claim: string, namespace: string, at: Date): Action {
  const time = at.toISOString().slice(0, 19).replace(/[-:]/g, "").replace("T", "-");
  return {
    ...DEFAULTS, title: `Take a snapshot of ${claim}`, verb: "Create snapshot",
    fields: [{ name: "name", label: "Name", value: `${claim}-${time}`, kind: "text" }],
    args: CREATE(namespace),
    stdin: ({ name }) => [
      "apiVersion: snapshot.storage.k8s.io/v1", "kind: VolumeSnapshot", "metadata:", `  name: ${yaml(name)}`,
      "spec:", "  source:", `    persistentVolumeClaimName: ${yaml(claim)}`, "",
    ].join("\n"),
    notes: () => ["Creates a point-in-time copy of the volume. The pod keeps running."],
  };
}

/** Restores a snapshot into a new PVC. Existing data is never overwritten. */
export function restore(claim: Claim, snapshots: Snapshot[], claims: Map<string, Claim>): Action {
  const { name, namespace = "default" } = claim.metadata;
  const choices = snapshots.map(({ metadata }) => ({ value: metadata.name, label: metadata.name }));
  let target = `${name}-restored`;
  for (let count = 2; claims.has(target); count += 1) target = `${name}-restored-${count}`;
  const sizeOf = (snapshot: string | undefined) => claim.status?.capacity?.storage ?? claim.spec?.resources?.requests?.storage
    ?? snapshots.find(({ metadata }) => metadata.name === snapshot)?.status?.restoreSize;
  return {
    ...DEFAULTS, title: `Restore a snapshot of ${name}`, verb: "Restore",
    fields: [
      { name: "snapshot", label: "Snapshot", value: choices[0]?.value ?? "", kind: "choice", choices },
      { name: "claim", label: "Into a new PVC", value: target, kind: "text" },
    ],
    args: CREATE(namespace),
    stdin: (values) => [
      "apiVersion: v1", "kind: PersistentVolumeClaim", "metadata:", `  name: ${yaml(values["claim"])}`, "spec:",
      ...(claim.spec?.storageClassName === undefined ? [] : [`  storageClassName: ${yaml(claim.spec.storageClassName)}`]),
      ...(claim.spec?.volumeMode === "Block" ? ["  volumeMode: Block"] : []),
      `  accessModes: [${(claim.spec?.accessModes ?? ["ReadWriteOnce"]).map(yaml).join(", ")}]`,
      `  resources: {requests: {storage: ${yaml(sizeOf(values["snapshot"]))}}}`, "  dataSource:",
      "    apiGroup: snapshot.storage.k8s.io", "    kind: VolumeSnapshot", `    name: ${yaml(values["snapshot"])}`, "",
    ].join("\n"),
    notes: () => [`${name} is unchanged: the snapshot is restored into a new PVC.`],
  };
}

/** Encodes a string as a YAML scalar, quoted if necessary. */
function yaml(text = ""): string {
  return /^[a-z][a-z0-9.-]*$/i.test(text) && !/^(?:true|false|yes|no|on|off|null|y|n)$/i.test(text) ? text : JSON.stringify(text);
}

/** Returns the ready snapshots of a PVC, newest first. */
export function snapshotsOf(claim: string, snapshots: Iterable<Snapshot>): Snapshot[] {
  const owned = [...snapshots].filter((snapshot) =>
    snapshot.spec?.source?.persistentVolumeClaimName === claim && snapshot.status?.readyToUse === true);
  return owned.sort((a, b) => (b.metadata.creationTimestamp ?? "").localeCompare(a.metadata.creationTimestamp ?? ""));
}
