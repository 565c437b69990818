/** The UI state of the overview and of the pages of nodes. */

import { groupBy, type KubeObject } from "./data/objects.ts";
import type { HttpError, Session } from "./data/server.ts";
import { Store, type Resource, type Tables } from "./data/store.ts";
import { LiveState } from "./live-state.ts";
import { workloadsOf, WORKLOAD_RESOURCES, type Workload } from "./model/workload.ts";

const RESOURCES: Resource[] = [...WORKLOAD_RESOURCES, "nodes", "persistentvolumes", "backupschedules", "ingresses"];
/** The minimum time between renderings in milliseconds, because each one reads every pod. */
const FRAME_INTERVAL = 150;

export class Cluster extends LiveState {
  /** The cluster-scoped objects. */
  readonly store = new Store((flush) => window.setTimeout(() => requestAnimationFrame(flush), FRAME_INTERVAL));
  /** The session's namespace, if the user cannot list pods in all namespaces. */
  onlyNamespace: string | undefined;
  private readonly stores = new Map([["", this.store]]);

  constructor(session: Session) {
    super(session);
    this.watch(RESOURCES, undefined);
  }

  /** Returns a resource's objects in all namespaces. */
  all<R extends Resource>(resource: R): Tables[R][] {
    return [...this.stores.values()].flatMap((store) => [...store.all(resource).values()]);
  }

  workloads(now: number): Workload[] {
    return [...this.stores.values()].flatMap((store) => workloadsOf(store, now, this.status));
  }

  protected replace(resource: Resource, items: KubeObject[]): void {
    const groups = groupBy(items, (item) => this.storeOf(item));
    for (const store of this.stores.values()) store.replace(resource, groups.get(store) ?? []);
  }

  protected apply(resource: Resource, object: KubeObject, deleted: boolean): void {
    this.storeOf(object).apply(resource, object, deleted);
    this.store.changed();
  }

  protected override onListError(resource: Resource, error: HttpError): void {
    if (resource !== "pods" || !this.narrowAfter(error)) super.onListError(resource, error);
  }

  protected override onDenied(error: HttpError): void {
    if (!this.narrowAfter(error)) super.onDenied(error);
  }

  /** Falls back to the session's namespace if the pods of all are forbidden. Returns whether it did. */
  private narrowAfter(error: HttpError): boolean {
    if (error.code !== 403 || this.onlyNamespace !== undefined) return false;
    this.onlyNamespace = this.session.namespace;
    this.watch(RESOURCES, this.onlyNamespace);
    return true;
  }

  private storeOf({ metadata: { namespace = "" } }: KubeObject): Store {
    const store = this.stores.get(namespace) ?? new Store((flush) => flush());
    this.stores.set(namespace, store);
    return store;
  }
}
