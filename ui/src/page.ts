/** The UI state for the selected namespace. */

import { watchNamespace, watchExplanations, type Cause, type Servers } from "./data/watch.ts";
import { controllerOf } from "./data/objects.ts";
import { fetchPermissions, type Permissions } from "./data/permissions.ts";
import { request, HttpError, type Session } from "./data/server.ts";
import { Usage, type Sample } from "./data/usage.ts";
import { Store, type Resource } from "./data/store.ts";
import { Timeline, type Entry } from "./model/timeline.ts";

export class Page {
  readonly store = new Store((flush) => requestAnimationFrame(flush));
  readonly timeline = new Timeline();
  readonly usage: Usage;
  permissions: Permissions = new Set();
  connection: "connecting" | "open" | "lost" = "connecting";
  /** The error that ended the session. */
  sessionError: string | undefined;
  /** Resources that cannot be listed, with the API's error message. */
  readonly listErrors = new Map<Resource, string>();
  readonly listed = new Set<Resource>();
  /** Kinds that the user cannot list, so explanations may be incomplete. */
  hidden: string[] = [];
  /** The control plane status, if there are several servers. */
  servers: Servers | undefined;
  private causes = new Map<string, Cause[]>();
  private readonly cleanups: (() => void)[] = [];

  /** `announce` reports a change to screen readers. */
  constructor(readonly session: Session, readonly namespace: string, announce: (entry: Entry) => void) {
    const { store } = this;
    store.onChange((change) => {
      const entry = this.timeline.record(change, Date.now());
      if (entry) announce(entry);
    });
    this.cleanups.push(watchNamespace(store, namespace, {
      onState: (state) => {
        this.connection = state;
        store.changed();
        if (state === "lost") void this.checkSession();
      },
      onError: (resource, message, code) => {
        // `stead ui` is reachable but the API server is not. The watch is retried.
        if (code >= 500) this.connection = "lost";
        else this.listErrors.set(resource, message);
        store.changed();
      },
      onListed: (resource) => {
        this.connection = "open";
        this.listErrors.delete(resource);
        this.listed.add(resource);
        if (resource === "pods") this.usage.now();
      },
    }));
    this.cleanups.push(watchExplanations(namespace, ({ items, hidden, servers }) => {
      const before = this.causes;
      this.hidden = hidden ?? [];
      this.servers = servers;
      this.causes = new Map(items.map((item) => [`${item.kind}/${item.name}`, item.causes]));
      store.changed();
      for (const key of new Set([...before.keys(), ...this.causes.keys()])) this.touch(key);
    }));
    this.usage = new Usage(namespace, () => this.nodes(), (samples) => this.recordSamples(samples));
    void fetchPermissions(namespace).then((permissions) => {
      this.permissions = permissions;
      for (const set of [...store.all("statefulsets").values(), ...store.all("deployments").values()]) {
        store.invalidate(set.metadata.uid);
      }
      store.changed();
    });
  }

  close(): void {
    this.usage.stop();
    for (const end of this.cleanups) end();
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

  /** Returns the reasons that an object is waiting, if any. */
  why(kind: string, name: string): Cause[] {
    return this.causes.get(`${kind}/${name}`) ?? [];
  }

  /** Invalidates the workload of the object that `key` (`KIND/NAME`) identifies. */
  private touch(key: string): void {
    const [kind, name = ""] = key.split("/");
    const { store } = this;
    const pod = kind === "Pod" ? store.all("pods").get(name) : undefined;
    const owner = pod && controllerOf(pod)?.uid;
    const object = pod ?? store.all("statefulsets").get(name) ?? store.all("deployments").get(name);
    store.invalidate(owner ?? object?.metadata.uid);
    store.changed();
  }

  private nodes(): string[] {
    const names = [...this.store.all("pods").values()].flatMap((pod) => pod.spec?.nodeName ?? []);
    return [...new Set(names)];
  }

  private recordSamples(samples: Map<string, Sample>): void {
    const at = Date.now() / 1000;
    const sums = new Map<string, Sample>();
    for (const [name, sample] of samples) {
      this.usage.record(`pod ${name}`, sample, at);
      const pod = this.store.all("pods").get(name);
      const owner = pod && controllerOf(pod)?.uid;
      if (owner !== undefined) sums.set(owner, add(sums.get(owner), sample));
    }
    for (const [owner, sample] of sums) {
      this.usage.record(owner, sample, at);
      this.store.invalidate(owner);
    }
  }
}

function add(a: Sample | undefined, b: Sample): Sample {
  const sum: Sample = { ...a };
  for (const key of ["cpu", "memory", "disk"] as const) {
    const value = b[key];
    if (value !== undefined) sum[key] = (sum[key] ?? 0) + value;
  }
  return sum;
}
