/** A timeline of Kubernetes events and observed pod transitions. */

import type { KubeEvent, Pod } from "../data/objects.ts";
import type { Change } from "../data/store.ts";
import { isReady, readyCondition, summarizePod } from "./pod.ts";

export interface Entry {
  key: string;
  /** Unix time in milliseconds. */
  at: number;
  kind: string;
  name: string;
  text: string;
  tone: "good" | "bad" | "plain";
  count: number;
  /** Whether this is a routine event that the pod transitions already cover. */
  isRoutine: boolean;
}

/** Event reasons of the normal pod and volume lifecycle. */
const ROUTINE = new Set([
  "Scheduled", "Pulling", "Pulled", "Created", "Started", "Killing", "WaitForFirstConsumer", "ExternalProvisioning",
  "Provisioning", "ProvisioningSucceeded", "SuccessfulAttachVolume", "ScalingReplicaSet",
]);
/** Event reasons that duplicate pod transitions once the watch is running. */
const OBSERVED_BY_WATCH = new Set(["SuccessfulCreate", "SuccessfulDelete"]);

/** The oldest entries are dropped beyond this limit. */
const MAX_ENTRIES = 5000;

export class Timeline {
  private entries = new Map<string, Entry>();
  private sorted: Entry[] | undefined = [];
  /** Incremented on each change. */
  version = 0;

  /** Records a change. Returns its entry if screen readers should announce it. */
  record(change: Change, now: number): Entry | undefined {
    if (change.resource === "events") {
      // Expired events stay in the timeline.
      if (change.after) this.add(fromEvent(change.after, change.listed));
      return undefined;
    }
    if (change.resource !== "pods") return undefined;
    const entry = fromPod(change as Change<"pods">, now);
    if (entry) this.add(entry);
    return change.listed ? undefined : entry;
  }

  /** Returns all entries, newest first. */
  all(): Entry[] {
    this.sorted ??= [...this.entries.values()].sort((a, b) => b.at - a.at);
    if (this.sorted.length > MAX_ENTRIES) {
      for (const entry of this.sorted.splice(MAX_ENTRIES)) this.entries.delete(entry.key);
    }
    return this.sorted;
  }

  private add(entry: Entry): void {
    this.entries.set(entry.key, entry);
    this.sorted = undefined;
    this.version += 1;
    // Trim here too, because a background tab does not render.
    if (this.entries.size > 2 * MAX_ENTRIES) this.all();
  }
}

function fromEvent(event: KubeEvent, listed: boolean): Entry {
  const { metadata, involvedObject, series } = event;
  const at = series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.firstTimestamp;
  return {
    key: `event ${metadata.uid ?? metadata.name}`,
    at: Date.parse(at ?? metadata.creationTimestamp ?? "") || 0,
    kind: involvedObject?.kind ?? "", name: involvedObject?.name ?? "",
    text: event.message ?? event.reason ?? "", tone: event.type === "Warning" ? "bad" : "plain",
    count: series?.count ?? event.count ?? 1,
    isRoutine: ROUTINE.has(event.reason ?? "") || (OBSERVED_BY_WATCH.has(event.reason ?? "") && (!listed || isAboutClaim(event))),
  };
}

/** Matches the `create Claim …` event that a StatefulSet records for each PVC. */
function isAboutClaim({ message }: KubeEvent): boolean {
  return message?.startsWith("create Claim ") === true;
}

/** Returns an entry if a pod was created or deleted, failed, or changed readiness. */
function fromPod({ before, after, listed }: Change<"pods">, now: number): Entry | undefined {
  const pod = after ?? before;
  if (pod === undefined) return undefined;
  const entry = (what: string, text: string, tone: Entry["tone"], at = now): Entry =>
    ({
      key: `${pod.metadata.uid ?? ""} ${what} ${at}`, at, kind: "Pod", name: pod.metadata.name, text, tone, count: 1,
      isRoutine: false,
    });
  if (after === undefined) return entry("gone", "is deleted", "plain");
  if (listed) {
    const since = Date.parse(readyCondition(after)?.lastTransitionTime ?? "");
    return isReady(after) && !Number.isNaN(since) ? entry("ready", "became Ready", "good", since) : undefined;
  }
  return fromStates(before, after, entry);
}

function fromStates(
  before: Pod | undefined, after: Pod, entry: (what: string, text: string, tone: Entry["tone"]) => Entry,
): Entry | undefined {
  const was = before?.metadata.uid === after.metadata.uid ? before && summarizePod(before) : undefined;
  const is = summarizePod(after);
  if (was?.state === is.state && was.text === is.text) return undefined;
  switch (is.state) {
    case "ready": return entry("ready", "is Ready", "good");
    case "failed": return entry("failed", is.text, "bad");
    case "terminating": return entry("terminating", "is terminating", "plain");
    case "starting": return was?.state === "ready" ? entry("unready", "is no longer Ready", "bad")
      : was === undefined ? entry("created", "is created", "plain") : undefined;
    default: return undefined;
  }
}
