/** The UI state for the selected namespace. */

import type { Backup, KubeObject } from "./data/objects.ts";
import type { Session } from "./data/server.ts";
import { Store, type Resource } from "./data/store.ts";
import { Usage, type Sample } from "./data/usage.ts";
import { watchResources, type Cause } from "./data/watch.ts";
import { LiveState } from "./live-state.ts";
import { Timeline, type Entry } from "./model/timeline.ts";
import { workloadsOf, WORKLOAD_RESOURCES, type Workload } from "./model/workload.ts";

const RESOURCES: Resource[] = [
  ...WORKLOAD_RESOURCES, "controllerrevisions", "services", "endpointslices", "events", "volumesnapshots", "restores",
  "ingresses",
];

export class Page extends LiveState {
  readonly store = new Store((flush) => requestAnimationFrame(flush));
  readonly timeline = new Timeline();
  readonly usage: Usage;
  /** The Backups in kube-system, if the user can list them. */
  private readonly system = new Store((flush) => flush());
  private readonly stopSystemWatch = watchResources(["backups"], "kube-system", {
    onState: () => undefined,
    onError: () => undefined,
    onList: (resource, items) => this.system.replace(resource, items),
    onObject: (resource, object, deleted) => this.system.apply(resource, object, deleted),
  });
  readonly namespace: string;

  /** `announce` reports a change to screen readers. */
  constructor(session: Session, namespace: string, announce: (entry: Entry) => void) {
    super(session, namespace);
    this.namespace = namespace;
    this.store.onChange((change) => {
      const entry = this.timeline.record(change, Date.now());
      if (entry) announce(entry);
    });
    this.system.onFrame(() => this.store.changed());
    this.usage = new Usage(namespace, () => this.nodes(), (samples) => this.recordSamples(samples));
    this.watch(RESOURCES, namespace);
  }

  override close(): void {
    super.close();
    this.stopSystemWatch();
    this.usage.stop();
  }

  workloads(): Workload[] {
    return workloadsOf(this.store, Date.now(), this.status);
  }

  /** Returns the Backups that cover this namespace. */
  backups(): Backup[] {
    const ofCluster = [...this.system.all("backups").values()]
      .filter(({ metadata, spec }) => spec?.allNamespaces && metadata.namespace !== this.namespace);
    return [...this.store.all("backups").values(), ...ofCluster];
  }

  /** Returns the reasons that an object is waiting, if any. */
  why(kind: string, name: string): Cause[] {
    return this.causesOf({ namespace: this.namespace, kind, name });
  }

  protected replace(resource: Resource, items: KubeObject[]): void {
    this.store.replace(resource, items);
    if (resource === "pods") this.usage.now();
  }

  protected apply(resource: Resource, object: KubeObject, deleted: boolean): void {
    this.store.apply(resource, object, deleted);
  }

  protected override invalidate(): void {
    for (const set of this.store.all("statefulsets").values()) this.store.invalidate(set.metadata.uid);
    super.invalidate();
  }

  private nodes(): string[] {
    const names = [...this.store.all("pods").values()].flatMap((pod) => pod.spec?.nodeName ?? []);
    return [...new Set(names)];
  }

  private recordSamples(samples: Map<string, Sample>): void {
    const at = Date.now() / 1000;
    for (const [name, sample] of samples) this.usage.record(`pod ${name}`, sample, at);
    for (const { uid, pods } of this.workloads()) {
      const measured = pods.flatMap((pod) => samples.get(pod.metadata.name) ?? []);
      if (measured.length > 0) this.usage.record(uid, measured.reduce(add), at);
    }
    this.invalidate();
  }
}

function add(a: Sample, b: Sample): Sample {
  const sum: Sample = { ...a };
  for (const key of ["cpu", "memory", "disk"] as const) {
    const value = b[key];
    if (value !== undefined) sum[key] = (sum[key] ?? 0) + value;
  }
  return sum;
}
