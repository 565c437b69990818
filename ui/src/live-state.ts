/** The state that all views have: watches, their errors, and the output of `stead why` and `stead status`. */

import type { KubeObject } from "./data/objects.ts";
import { fetchPermissions, type Permissions } from "./data/permissions.ts";
import { HttpError, request, type Session } from "./data/server.ts";
import type { StatusReport } from "./data/status.ts";
import type { Resource, Store } from "./data/store.ts";
import { watchReports, watchResources, type Cause, type Servers } from "./data/watch.ts";
import { StatusIndex } from "./model/findings.ts";
import { isProblem } from "./model/health.ts";
import type { Workload } from "./model/workload.ts";

/** Silences also depend on the time, so views are rendered at least once in this many milliseconds. */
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
  /** The reason why the user has no access, or has lost it. Nothing that was loaded earlier is shown then. */
  denial: string | undefined;
  /** The last report of `stead status`. */
  status: StatusIndex | undefined;
  /** The reason why that report is missing or outdated. */
  statusError: HttpError | undefined;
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

  /** Whether the objects and the findings are up to date. */
  get isCurrent(): boolean {
    return this.connection === "open" && this.status !== undefined && this.statusError === undefined;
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

  /** Called when the user may not list the pods that are watched. */
  protected onDenied({ code, message }: HttpError): void {
    this.denial = code === 401 ? `The cluster no longer accepts your credentials: ${message}` : message;
  }

  /** Watches one namespace, or all. Replaces the previous watches. */
  protected watch(resources: Resource[], namespace: string | undefined): void {
    for (const stop of this.watches) stop();
    this.listErrors.clear();
    this.statusError = undefined;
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
      onObject: (resource, object, deleted) => this.apply(resource, object, deleted),
    });
    const reports = watchReports(namespace, {
      onWhy: ({ items, hidden, servers }) => {
        if (this.denial !== undefined) {
          // The watches of objects may have ended while the user had no access.
          this.denial = undefined;
          this.watch(resources, namespace);
        }
        this.hidden = hidden ?? [];
        this.servers = servers;
        this.causes = new Map(items.map((item) => [keyOf(item), item.causes]));
        this.invalidate();
      },
      onStatus: (report) => this.setStatus(report),
      onError: (error) => {
        this.statusError = error;
        if (error.code === 401 || error.code === 403) this.onDenied(error);
        this.store.changed();
      },
    });
    this.watches = [objects, reports];
  }

  private setStatus(report: StatusReport): void {
    // The other findings and the counts are about stead's backups and alerts.
    const findings = report.findings.filter(({ category }) => category === "broken");
    this.status = new StatusIndex(this.session.isStead ? report : { ...report, findings, data: [] });
    this.statusError = undefined;
    this.invalidate();
  }

  /** Stops reconnecting and shows the server's error if the session is invalid, as after a restart of `stead ui`. */
  private async checkSession(): Promise<void> {
    try {
      await request("/stead/session");
    } catch (error) {
      if (!(error instanceof HttpError) || error.code !== 401) return;
      this.denial ??= error.message;
      this.close();
      this.store.changed();
    }
  }
}
