/** The Kubernetes fields that the UI reads. Most are optional, because they vary by cluster and object state. */

export interface OwnerReference {
  apiVersion?: string;
  kind: string;
  name: string;
  uid: string;
  controller?: boolean;
}

export interface Metadata {
  name: string;
  namespace?: string;
  uid?: string;
  resourceVersion?: string;
  generation?: number;
  creationTimestamp?: string;
  deletionTimestamp?: string;
  finalizers?: string[];
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: OwnerReference[];
}

export interface KubeObject {
  kind?: string;
  metadata: Metadata;
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

export interface ContainerSpec {
  volumeMounts?: { name: string; readOnly?: boolean }[];
  name: string;
  image?: string;
}

export interface PodTemplate {
  metadata?: { labels?: Record<string, string> };
  spec?: Pod["spec"];
}

export interface LabelSelector {
  matchLabels?: Record<string, string>;
}

export interface StatefulSet extends KubeObject {
  spec?: {
    replicas?: number;
    serviceName?: string;
    podManagementPolicy?: string;
    ordinals?: { start?: number };
    minReadySeconds?: number;
    template?: PodTemplate;
    updateStrategy?: { type?: string; rollingUpdate?: { partition?: number; maxUnavailable?: number | string } };
    volumeClaimTemplates?: { metadata: { name: string } }[];
    persistentVolumeClaimRetentionPolicy?: { whenScaled?: string; whenDeleted?: string };
  };
  status?: {
    replicas?: number;
    readyReplicas?: number;
    currentRevision?: string;
    updateRevision?: string;
    observedGeneration?: number;
    conditions?: Condition[];
  };
}

export interface Deployment extends KubeObject {
  spec?: { replicas?: number; paused?: boolean; template?: PodTemplate };
  status?: { readyReplicas?: number; updatedReplicas?: number; conditions?: Condition[] };
}

export interface ReplicaSet extends KubeObject {
  spec?: { replicas?: number };
}

export interface ContainerState {
  waiting?: { reason?: string; message?: string };
  running?: { startedAt?: string };
  terminated?: { reason?: string; exitCode?: number; signal?: number; finishedAt?: string; message?: string };
}

export interface ContainerStatus {
  name: string;
  ready?: boolean;
  restartCount?: number;
  state?: ContainerState;
  lastState?: ContainerState;
}

export interface Pod extends KubeObject {
  spec?: {
    nodeName?: string;
    containers?: ContainerSpec[];
    initContainers?: (ContainerSpec & { restartPolicy?: string })[];
    volumes?: { name: string; persistentVolumeClaim?: { claimName: string; readOnly?: boolean } }[];
  };
  status?: {
    phase?: string;
    reason?: string;
    message?: string;
    podIP?: string;
    podIPs?: { ip: string }[];
    startTime?: string;
    conditions?: Condition[];
    containerStatuses?: ContainerStatus[];
    initContainerStatuses?: ContainerStatus[];
  };
}

export interface Claim extends KubeObject {
  spec?: {
    storageClassName?: string;
    volumeName?: string;
    volumeMode?: string;
    accessModes?: string[];
    resources?: { requests?: { storage?: string } };
  };
  status?: { phase?: string; capacity?: { storage?: string } };
}

export interface Volume extends KubeObject {
  spec?: {
    storageClassName?: string;
    capacity?: { storage?: string };
    claimRef?: { namespace: string; name: string };
    nodeAffinity?: { required?: { nodeSelectorTerms?: { matchExpressions?: Requirement[]; matchFields?: Requirement[] }[] } };
  };
  status?: { phase?: string };
}

interface Requirement {
  key: string;
  operator: string;
  values?: string[];
}

export interface Service extends KubeObject {
  spec?: {
    type?: string;
    clusterIP?: string;
    externalIPs?: string[];
    selector?: Record<string, string>;
    ports?: { name?: string; port: number; protocol?: string; nodePort?: number }[];
  };
  status?: { loadBalancer?: { ingress?: { ip?: string; hostname?: string }[] } };
}

export interface IngressPath {
  path?: string;
  backend?: { service?: { name: string } };
}

export interface Ingress extends KubeObject {
  spec?: {
    defaultBackend?: IngressPath["backend"];
    rules?: { host?: string; http?: { paths: IngressPath[] } }[];
    tls?: { hosts?: string[] }[];
  };
  status?: Service["status"];
}

export interface EndpointSlice extends KubeObject {
  endpoints?: { addresses?: string[]; conditions?: { ready?: boolean }; targetRef?: { name?: string } }[] | null;
  ports?: { name?: string; port?: number }[] | null;
}

export interface Job extends KubeObject {
  spec?: { completions?: number; suspend?: boolean; template?: PodTemplate };
  status?: { succeeded?: number; failed?: number; startTime?: string; conditions?: Condition[] };
}

export interface CronJob extends KubeObject {
  spec?: { schedule?: string; timeZone?: string; suspend?: boolean; jobTemplate?: { spec?: Job["spec"] } };
  status?: { lastScheduleTime?: string; lastSuccessfulTime?: string };
}

export interface KubeNode extends KubeObject {
  spec?: { unschedulable?: boolean };
  status?: {
    capacity?: { cpu?: string; memory?: string };
    conditions?: Condition[];
    addresses?: { type: string; address: string }[];
    nodeInfo?: { kubeletVersion?: string; osImage?: string; architecture?: string };
  };
}

export interface Alert extends KubeObject {
  spec?: {
    alertName?: string;
    severity?: string;
    subject?: { kind?: string; name?: string };
    summary?: string;
    description?: string;
    command?: string | null;
  };
  status?: { state?: string; since?: string | null; silencedUntil?: string | null; recovering?: boolean };
}

export interface Backup extends KubeObject {
  spec?: { repository?: string; allNamespaces?: boolean };
  status?: {
    phase?: string;
    message?: string;
    repository?: string;
    id?: string;
    size?: number;
    progress?: { bytesDone?: number; bytesTotal?: number } | null;
    startTime?: string | null;
    completionTime?: string | null;
    /** The data that is not in the backup: `NAMESPACE/NAME` of a PVC, or `KIND:NAMESPACE/NAME`. */
    gaps?: { name: string; reason?: string }[];
  };
}

export interface BackupSchedule extends KubeObject {
  spec?: { repository?: string; schedule?: string; timeZone?: string | null; suspend?: boolean; allNamespaces?: boolean };
  status?: { lastSuccessfulTime?: string | null; overdue?: boolean };
}

export interface Restore extends KubeObject {
  spec?: {
    only?: string[];
    fromNamespace?: string;
    toNamespace?: string;
    branch?: string;
    dryRun?: boolean;
    rehearsal?: object;
  };
  status?: {
    phase?: string;
    message?: string;
    progress?: string;
    volumes?: { claim: string }[];
    lastTransitionTime?: string;
  };
}

export interface KubeEvent extends KubeObject {
  involvedObject?: { kind?: string; name?: string; uid?: string };
  reason?: string;
  message?: string;
  type?: string;
  count?: number;
  firstTimestamp?: string | null;
  lastTimestamp?: string | null;
  eventTime?: string | null;
  series?: { count?: number; lastObservedTime?: string };
}

/** A ControllerRevision: one version of a StatefulSet's template. */
export interface Revision extends KubeObject {
  revision?: number;
}

export interface Snapshot extends KubeObject {
  spec?: { source?: { persistentVolumeClaimName?: string } };
  status?: { readyToUse?: boolean; creationTime?: string; restoreSize?: string };
}

/** Returns the owner reference of the object's controller. */
export function controllerOf(object: KubeObject): OwnerReference | undefined {
  return object.metadata.ownerReferences?.find((owner) => owner.controller === true);
}

/** Returns the condition of a type if its status is True. */
export function trueCondition(object: { status?: { conditions?: Condition[] } }, type: string): Condition | undefined {
  return object.status?.conditions?.find((condition) => condition.type === type && condition.status === "True");
}

/** Parses an annotation with a JSON object, and returns the objects in one of its lists. Ignores invalid input. */
export function annotatedList<T>({ metadata }: KubeObject, annotation: string, field: string): T[] {
  try {
    return (JSON.parse(metadata.annotations?.[annotation] ?? "{}") as Record<string, T[]>)[field]?.filter(Boolean) ?? [];
  } catch {
    return [];
  }
}

export function newestFirst<T extends KubeObject>(objects: Iterable<T>): T[] {
  const key = ({ metadata }: T) => `${metadata.creationTimestamp ?? ""} ${metadata.name}`;
  return [...objects].sort((a, b) => key(b).localeCompare(key(a)));
}

/** Groups items by a key, and keeps their order. */
export function groupBy<T, K>(items: Iterable<T>, keyOf: (item: T) => K): Map<K, T[]> {
  const groups = new Map<K, T[]>();
  for (const item of items) {
    const key = keyOf(item);
    const group = groups.get(key);
    if (group) group.push(item);
    else groups.set(key, [item]);
  }
  return groups;
}
