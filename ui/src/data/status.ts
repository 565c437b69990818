/** The output of `stead status -o json`. */

export interface ObjectName {
  namespace: string;
  /** `KIND/NAME`, in lower case. */
  object: string;
}

export interface Finding {
  category: "broken" | "unprotected" | "advice";
  namespace?: string;
  /** `KIND/NAME`; absent for the cluster. */
  object?: string;
  message: string;
  command: string;
  /** The workloads that have this problem. */
  affects?: ObjectName[];
}

export interface Branch {
  name: string;
  source: string;
  phase: string;
  created: string | null;
  refreshed: string | null;
  /** The state, as it follows the name in a sentence. */
  description: string;
}

export interface LastBackup {
  id: string;
  time: string;
  repository: string;
}

/** A workload or PVC with data, and its backup or the reason why it has none. */
export interface DataOwner extends ObjectName {
  backup?: LastBackup;
  problem?: { reason: string; message: string };
}

export interface StatusReport {
  workloadsWithData: number;
  backedUp: number;
  data: DataOwner[];
  /** The most urgent first. */
  findings: Finding[];
  /** The workloads that wait for pods to start or stop, and are not late. */
  starting: ObjectName[];
  branches?: Branch[];
}
