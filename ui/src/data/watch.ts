/** Streams the object changes and `stead why` explanations of one namespace. */

import type { KubeObject } from "./objects.ts";
import { follow } from "./server.ts";
import type { Resource, Tables, Store } from "./store.ts";

const APPS = ["statefulsets", "deployments", "replicasets", "controllerrevisions"];
const CORE = ["pods", "persistentvolumeclaims", "services", "events"];

/** Maps each watched API path to its resource. */
export function paths(namespace: string): Map<string, Resource> {
  const name = encodeURIComponent(namespace);
  const of = (group: string, plurals: string[]) =>
    plurals.map((plural) => [`${group}/namespaces/${name}/${plural}`, plural as Resource] as const);
  return new Map([
    ...of("/apis/apps/v1", APPS), ...of("/api/v1", CORE), ...of("/apis/snapshot.storage.k8s.io/v1", ["volumesnapshots"]),
  ]);
}

interface Message {
  path: string;
  list?: { items?: KubeObject[] };
  type?: string;
  object?: KubeObject;
  error?: { message?: string; code?: number };
}

/** Callbacks for the state of a watch. */
export interface WatchHandlers {
  /** Called when the connection opens or closes. The store keeps its objects while disconnected. */
  onState: (state: "open" | "lost") => void;
  /** Called when a resource cannot be listed, for example because it is forbidden or unknown. */
  onError: (resource: Resource, message: string, code: number) => void;
  /** Called after a resource has been listed. */
  onListed: (resource: Resource) => void;
}

/** Watches a namespace and updates the store. Returns a function that stops the watch. */
export function watchNamespace(store: Store, namespace: string, handlers: WatchHandlers): () => void {
  const resources = paths(namespace);
  const query = [...resources.keys()].map((path) => `path=${encodeURIComponent(path)}`).join("&");
  return follow(`/stead/watch?${query}`, {
    onState: (state) => handlers.onState(state),
    onLine: (text) => {
      const message = JSON.parse(text) as Message;
      const resource = resources.get(message.path);
      if (resource === undefined) return;
      if (message.list) {
        store.replace(resource, (message.list.items ?? []) as Tables[Resource][]);
        handlers.onListed(resource);
      } else if (message.object) {
        store.apply(resource, message.object, message.type === "DELETED");
      } else if (message.error) {
        handlers.onError(resource, message.error.message ?? "the resource cannot be listed", message.error.code ?? 500);
      }
    },
  });
}

/** One cause in a `stead why` explanation, with its underlying causes. */
export interface Cause {
  text: string;
  words?: string[];
  steps?: { text: string; command?: string }[];
  because?: Cause[];
}

export interface Waiting {
  kind: string;
  namespace?: string;
  name: string;
  causes: Cause[];
}

/** The status of a control plane with several servers. */
export interface Servers {
  leader?: string | null;
  /** Whether each server has a recent heartbeat, by name. */
  ready: Record<string, boolean>;
  /** The servers whose etcd member is lagging. */
  behind?: string[];
  /** A summary of health and fault tolerance. */
  message: string;
}

/** The output of `stead why -o json` for a namespace. */
export interface WhyReport {
  items: Waiting[];
  /** Kinds that the user cannot list, so explanations may be incomplete. */
  hidden?: string[];
  /** Present only if there are several servers and the user can list nodes. */
  servers?: Servers;
}

/** Calls `onUpdate` with the namespace's full report whenever it changes. */
export function watchExplanations(namespace: string, onUpdate: (reasons: WhyReport) => void): () => void {
  return follow(`/stead/why?namespace=${encodeURIComponent(namespace)}`, {
    onState: () => undefined,
    onLine: (text) => {
      const reasons = JSON.parse(text) as Partial<WhyReport>;
      // A message without items is an error. Keep showing the previous report.
      if (reasons.items) onUpdate(reasons as WhyReport);
    },
  });
}
