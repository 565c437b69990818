/** Keeps a world up to date with one namespace: one stream of changes, and one of causes. */

import type { KubeObject } from "./objects.ts";
import { follow } from "./server.ts";
import type { Resource, Tables, World } from "./world.ts";

const APPS = ["statefulsets", "deployments", "replicasets", "controllerrevisions"];
const CORE = ["pods", "persistentvolumeclaims", "services", "events"];

/** The paths of the lists that are followed, each with the name of its table. */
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

/** What the page hears of the stream itself. */
export interface Hearing {
  /** Whether the stream is there; what was seen last stays in the world meanwhile. */
  onState: (state: "open" | "lost") => void;
  /** A kind that may not be read, or is not known there. */
  onRefused: (resource: Resource, sentence: string, code: number) => void;
  /** A list has been read. */
  onListed: (resource: Resource) => void;
}

/** Follows the objects of a namespace; answers with what ends it. */
export function live(world: World, namespace: string, hearing: Hearing): () => void {
  const resources = paths(namespace);
  const query = [...resources.keys()].map((path) => `path=${encodeURIComponent(path)}`).join("&");
  return follow(`/stead/watch?${query}`, {
    onState: (state) => hearing.onState(state),
    onLine: (text) => {
      const message = JSON.parse(text) as Message;
      const resource = resources.get(message.path);
      if (resource === undefined) return;
      if (message.list) {
        world.replace(resource, (message.list.items ?? []) as Tables[Resource][]);
        hearing.onListed(resource);
      } else if (message.object) {
        world.apply(resource, message.object, message.type === "DELETED");
      } else if (message.error) {
        hearing.onRefused(resource, message.error.message ?? "it may not be read", message.error.code ?? 500);
      }
    },
  });
}

/** Why something waits, and what that comes from. */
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

/** Several servers of one state. */
export interface Servers {
  leader?: string | null;
  /** All by name, and whether each was heard of lately. */
  ready: Record<string, boolean>;
  /** Those whose etcd does not keep up. */
  behind?: string[];
  /** How many are healthy, and how many can be lost. */
  message: string;
}

/** The whole answer to why things wait. */
export interface Reasons {
  items: Waiting[];
  /** The kinds that may not be read, and would have told more. */
  hidden?: string[];
  /** Only where there are several, and nodes may be read. */
  servers?: Servers;
}

/** Follows why things wait: `told` gets the whole answer whenever it changed. */
export function whys(namespace: string, told: (reasons: Reasons) => void): () => void {
  return follow(`/stead/why?namespace=${encodeURIComponent(namespace)}`, {
    onState: () => undefined,
    onLine: (text) => {
      const reasons = JSON.parse(text) as Partial<Reasons>;
      // Without items it is an error: what was known last still helps.
      if (reasons.items) told(reasons as Reasons);
    },
  });
}
