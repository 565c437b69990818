/** The state that all views have: watches, their errors, and the explanations of `stead why`. */

import { coverageOf, pollCoverage } from "./data/coverage.ts";
import type { Backup, KubeObject } from "./data/objects.ts";
import { fetchPermissions, type Permissions } from "./data/permissions.ts";
import { HttpError, request, type Session } from "./data/server.ts";
import type { Resource, Store } from "./data/store.ts";
import { watchExplanations, watchResources, type Cause, type Servers } from "./data/watch.ts";
import { isProblem } from "./model/health.ts";
import type { Workload } from "./model/workload.ts";

/** Health and silences also depend on the time, so views are rendered at least once in this many milliseconds. */
const REFRESH_INTERVAL = 10_000;
/** The limit on the causes that a workload's explanation takes from its Jobs and pods. */
const MAX_PART_CAUSES = 2;

interface ObjectName {
  namespace?: string;
  kind: string;
  name: string;
}

function keyOf({ namespace = "", kind, name }: ObjectName): string {
  return `${namespace}/${kind}/${name}`;
}

export abstract class LiveState {
  /** The store whose frames render the view. */
  abstract readonly store: Store;
  connection: "connecting" | "open" | "lost" = "connecting";
  /** The error that ended the session. */
  sessionError: string | undefined;
  /** Resources that cannot be listed, with the API's error. */
  readonly listErrors = new Map<Resource, HttpError>();
  readonly listed = new Set<Resource>();
  /** Kinds that the user cannot list, so explanations may be incomplete. */
  hidden: string[] = [];
  /** The control plane status, if there are several servers. */
  servers: Servers | undefined;
  /** The command prefix that selects this cluster. */
  readonly program: string;
  permissions: Permissions = new Set();
  /** The ID of the last task that the user has started here. */
  lastTask: number | undefined;
  /** Whether each workload is backed up. */
  protected coverage = coverageOf([]);
  private causes = new Map<string, Cause[]>();
  private watches: (() => void)[] = [];
  private readonly timer = window.setInterval(() => this.store.changed(), REFRESH_INTERVAL);
  readonly session: Session;

  constructor(session: Session, namespace?: string) {
    this.session = session;
    this.program = session.command ?? "stead";
    void fetchPermissions(namespace).then((permissions) => {
      this.permissions = permissions;
      this.invalidate();
    });
  }

  close(): void {
    window.clearInterval(this.timer);
    for (const stop of this.watches) stop();
  }

  /** Returns the reasons that an object is waiting, if any. */
  causesOf(object: ObjectName): Cause[] {
    return this.causes.get(keyOf(object)) ?? [];
  }

  /** Returns the explanation of a workload, with those of its Jobs and pods if it is unhealthy. */
  explain(workload: Workload): Cause[] {
    const { namespace, kind, runs = [], pods, health, alerts } = workload;
    if (!isProblem(health)) return this.causesOf(workload);
    const parts = [
      ...runs.map(({ job }) => ({ namespace, kind: "Job", name: job.metadata.name })),
      ...pods.map(({ metadata }) => ({ namespace, kind: "Pod", name: metadata.name })),
    ].filter((part) => part.kind !== kind);
    const causes = [...this.causesOf(workload), ...parts.flatMap((part) => this.causesOf(part)).slice(0, MAX_PART_CAUSES)];
    return causes.length > 0 || alerts.length > 0 || health.detail === undefined ? causes : [{ text: health.detail }];
  }

  /** Returns whether each resource has been listed, or cannot be. */
  hasLoaded(resources: Resource[]): boolean {
    return resources.every((resource) => this.listed.has(resource) || this.listErrors.has(resource));
  }

  protected abstract replace(resource: Resource, items: KubeObject[]): void;
  protected abstract apply(resource: Resource, object: KubeObject, deleted: boolean): void;

  /** Schedules rendering after a change that is not in the store. */
  protected invalidate(): void {
    this.store.changed();
  }

  protected onListError(resource: Resource, error: HttpError): void {
    this.listErrors.set(resource, error);
  }

  /** Watches one namespace, or all. Replaces the previous watches. */
  protected watch(resources: Resource[], namespace: string | undefined): void {
    for (const stop of this.watches) stop();
    this.listErrors.clear();
    const backups = this.session.isStead ? pollCoverage(namespace, (coverage) => {
      this.coverage = coverage;
      this.invalidate();
    }) : undefined;
    const objects = watchResources(resources, namespace, {
      onState: (state) => {
        this.connection = state;
        this.store.changed();
        if (state === "lost") void this.checkSession();
      },
      onError: (resource, message, code) => {
        // `stead ui` is reachable but the API server is not. The watch is retried.
        if (code >= 500) this.connection = "lost";
        else this.onListError(resource, new HttpError(code, message));
        this.store.changed();
      },
      onList: (resource, items) => {
        this.connection = "open";
        this.listErrors.delete(resource);
        this.listed.add(resource);
        this.replace(resource, items);
        this.invalidate();
      },
      onObject: (resource, object, deleted) => {
        this.apply(resource, object, deleted);
        if (resource === "backups" && (object as Backup).status?.completionTime) backups?.refresh();
      },
    });
    const explanations = watchExplanations(namespace, ({ items, hidden, servers }) => {
      this.hidden = hidden ?? [];
      this.servers = servers;
      this.causes = new Map(items.map((item) => [keyOf(item), item.causes]));
      this.invalidate();
    });
    this.watches = [objects, explanations, () => backups?.stop()];
  }

  /** Stops reconnecting and shows the server's error if the session is invalid, as after a restart of `stead ui`. */
  private async checkSession(): Promise<void> {
    try {
      await request("/stead/session");
    } catch (error) {
      if (!(error instanceof HttpError) || error.code !== 401) return;
      this.sessionError = error.message;
      this.close();
      this.store.changed();
    }
  }
}
