/**
 * A cache of one namespace's objects, updated by a watch. Listeners are notified once per animation frame and versions
 * are tracked per owner, so a burst of changes renders each workload once.
 */

import type {
  Alert, Backup, BackupSchedule, Claim, CronJob, Deployment, EndpointSlice, Ingress, Job, KubeEvent, KubeNode, KubeObject,
  Pod, ReplicaSet, Restore, Revision, Service, Snapshot, StatefulSet, Volume,
} from "./objects.ts";
import { controllerOf } from "./objects.ts";

export interface Tables {
  statefulsets: StatefulSet;
  deployments: Deployment;
  replicasets: ReplicaSet;
  controllerrevisions: Revision;
  pods: Pod;
  persistentvolumeclaims: Claim;
  persistentvolumes: Volume;
  services: Service;
  ingresses: Ingress;
  events: KubeEvent;
  volumesnapshots: Snapshot;
  endpointslices: EndpointSlice;
  jobs: Job;
  cronjobs: CronJob;
  nodes: KubeNode;
  alerts: Alert;
  backups: Backup;
  backupschedules: BackupSchedule;
  restores: Restore;
}

export type Resource = keyof Tables;

/** The creation, update or deletion of one object. */
export interface Change<R extends Resource = Resource> {
  resource: R;
  before?: Tables[R];
  after?: Tables[R];
  /** Whether the change came from a list, and so may not be recent. */
  listed: boolean;
}

export class Store {
  private readonly tables = new Map<Resource, Map<string, KubeObject>>();
  private readonly podsOf = new Map<string, Map<string, Pod>>();
  private readonly versions = new Map<string, number>();
  private readonly listeners = new Set<() => void>();
  private readonly watchers = new Set<(change: Change) => void>();
  private readonly schedule: (flush: () => void) => void;
  private scheduled = false;

  /** `schedule` runs its callback once, normally in the next animation frame. */
  constructor(schedule: (flush: () => void) => void) {
    this.schedule = schedule;
  }

  all<R extends Resource>(resource: R): Map<string, Tables[R]> {
    if (!this.tables.has(resource)) this.tables.set(resource, new Map());
    return this.tables.get(resource) as Map<string, Tables[R]>;
  }

  /** The pods that an owner controls, by name. */
  owned(uid: string | undefined): Map<string, Pod> {
    return this.podsOf.get(uid ?? "") ?? NO_PODS;
  }

  /** Returns a counter that increases when the object, its pods or their volumes change. */
  version(uid: string | undefined): number {
    return this.versions.get(uid ?? "") ?? 0;
  }

  /** Registers a listener that is called once per frame with changes. */
  onFrame(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  /** Registers a listener that is called synchronously for each change. */
  onChange(watcher: (change: Change) => void): void {
    this.watchers.add(watcher);
  }

  /** Replaces all cached objects of a resource with a list. */
  replace<R extends Resource>(resource: R, items: Tables[R][]): void {
    const names = new Set(items.map((item) => item.metadata.name));
    for (const [name, item] of this.all(resource)) {
      if (!names.has(name)) this.apply(resource, item, true, true);
    }
    for (const item of items) this.apply(resource, item, false, true);
    this.changed();
  }

  /** Applies one watch event or list item. */
  apply<R extends Resource>(resource: R, object: Tables[R], deleted: boolean, listed = false): void {
    const table = this.all(resource);
    const { name } = object.metadata;
    const before = table.get(name);
    if (before?.metadata.resourceVersion !== undefined && !deleted
      && before.metadata.resourceVersion === object.metadata.resourceVersion) return;
    if (deleted) table.delete(name);
    else table.set(name, object);
    if (resource === "pods") this.index(before as Pod | undefined, deleted ? undefined : object as Pod);
    this.touch(resource, object);
    const change: Change = { resource, listed, ...(before && { before }), ...(!deleted && { after: object }) };
    for (const watcher of this.watchers) watcher(change);
    this.changed();
  }

  /** Marks an object for rendering, for example after its metrics or explanation changed. */
  invalidate(uid: string | undefined): void {
    if (uid === undefined) return;
    this.versions.set(uid, this.version(uid) + 1);
    this.changed();
  }

  changed(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    this.schedule(() => {
      this.scheduled = false;
      for (const listener of this.listeners) listener();
    });
  }

  private index(before: Pod | undefined, after: Pod | undefined): void {
    const [old, now] = [before && controllerOf(before)?.uid, after && controllerOf(after)?.uid];
    if (before && old !== undefined && old !== now) {
      this.podsOf.get(old)?.delete(before.metadata.name);
      this.invalidate(old);
    }
    if (after && now !== undefined) {
      const pods = this.podsOf.get(now) ?? new Map<string, Pod>();
      this.podsOf.set(now, pods.set(after.metadata.name, after));
    } else if (before && old !== undefined) {
      this.podsOf.get(old)?.delete(before.metadata.name);
    }
  }

  private touch(resource: Resource, object: KubeObject): void {
    const { uid, name } = object.metadata;
    this.invalidate(uid);
    this.invalidate(controllerOf(object)?.uid);
    if (resource === "persistentvolumeclaims" || resource === "services") {
      for (const set of this.all("statefulsets").values()) {
        const concerned = resource === "services" ? set.spec?.serviceName === name : isClaimOf(set, name);
        if (concerned) this.invalidate(set.metadata.uid);
      }
    }
    if (resource === "volumesnapshots") {
      for (const set of this.all("statefulsets").values()) this.invalidate(set.metadata.uid);
    }
  }
}

const NO_PODS: Map<string, Pod> = new Map();

/** Returns whether a PVC name matches one of the StatefulSet's volumeClaimTemplates. */
export function isClaimOf(set: StatefulSet, claim: string): boolean {
  return (set.spec?.volumeClaimTemplates ?? []).some(({ metadata }) => {
    const prefix = `${metadata.name}-${set.metadata.name}-`;
    return claim.startsWith(prefix) && /^\d+$/.test(claim.slice(prefix.length));
  });
}
