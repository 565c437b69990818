/** Streams the object changes and the output of `stead why` and `stead status` for one namespace, or of all. */

import type { KubeObject } from "./objects.ts";
import { follow, HttpError } from "./server.ts";
import type { StatusReport } from "./status.ts";
import type { Resource } from "./store.ts";

const [CORE, APPS, BATCH] = ["/api/v1", "/apis/apps/v1", "/apis/batch/v1"];
export const STEAD_API = "/apis/stead.dev/v1";

const GROUPS: Record<Resource, string> = {
  pods: CORE, persistentvolumeclaims: CORE, persistentvolumes: CORE, services: CORE, events: CORE, nodes: CORE,
  statefulsets: APPS, deployments: APPS, replicasets: APPS, controllerrevisions: APPS, jobs: BATCH, cronjobs: BATCH,
  volumesnapshots: "/apis/snapshot.storage.k8s.io/v1", endpointslices: "/apis/discovery.k8s.io/v1",
  ingresses: "/apis/networking.k8s.io/v1",
  alerts: STEAD_API, backups: STEAD_API, backupschedules: STEAD_API, restores: STEAD_API,
};

/** Returns the API path of a resource in one namespace, or in all. */
function pathOf(resource: Resource, namespace: string | undefined): string {
  const isClusterScoped = resource === "nodes" || resource === "persistentvolumes";
  const scope = namespace === undefined || isClusterScoped ? "" : `/namespaces/${encodeURIComponent(namespace)}`;
  return `${GROUPS[resource]}${scope}/${resource}`;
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
  /** Called with all objects of a resource, initially and after a reconnection. */
  onList: (resource: Resource, items: KubeObject[]) => void;
  onObject: (resource: Resource, object: KubeObject, deleted: boolean) => void;
}

/** Lists and watches resources. Returns a function that stops the watch. */
export function watchResources(watched: Resource[], namespace: string | undefined, handlers: WatchHandlers): () => void {
  const resources = new Map(watched.map((resource) => [pathOf(resource, namespace), resource]));
  const query = [...resources.keys()].map((path) => `path=${encodeURIComponent(path)}`).join("&");
  return follow(`/stead/watch?${query}`, {
    onState: (state) => handlers.onState(state),
    onLine: (text) => {
      const message = JSON.parse(text) as Message;
      const resource = resources.get(message.path);
      if (resource === undefined) return;
      if (message.list) {
        handlers.onList(resource, message.list.items ?? []);
      } else if (message.object) {
        handlers.onObject(resource, message.object, message.type === "DELETED");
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

export interface ReportHandlers {
  onWhy: (report: WhyReport) => void;
  onStatus: (report: StatusReport) => void;
  /** Called when the reports are no longer current. The stream is retried. */
  onError: (error: HttpError) => void;
}

interface ReportMessage extends Partial<WhyReport> {
  status?: StatusReport;
  error?: { code: number; message: string };
}

/** Passes each full report to its handler whenever it changes. Returns a function that stops the stream. */
export function watchReports(namespace: string | undefined, handlers: ReportHandlers): () => void {
  return follow(`/stead/why?namespace=${encodeURIComponent(namespace ?? "")}`, {
    onState: () => undefined,
    onLine: (text) => {
      const message = JSON.parse(text) as ReportMessage;
      if (message.items) handlers.onWhy(message as WhyReport);
      if (message.status) handlers.onStatus(message.status);
      if (message.error) handlers.onError(new HttpError(message.error.code, message.error.message));
    },
  });
}
