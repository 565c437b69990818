/** Checks the user's permissions, so that the UI can hide forbidden actions. */

import { requestJson, isPermanent, post } from "./server.ts";

const ACCESS_CHECKS = {
  scaleSet: ["patch", "apps", "statefulsets", "scale"],
  changeSet: ["patch", "apps", "statefulsets", ""],
  scaleDeployment: ["patch", "apps", "deployments", "scale"],
  changeDeployment: ["patch", "apps", "deployments", ""],
  deletePod: ["delete", "", "pods", ""],
  readLogs: ["get", "", "pods", "log"],
  runCommands: ["create", "", "pods", "exec"],
  takeSnapshots: ["create", "snapshot.storage.k8s.io", "volumesnapshots", ""],
  createClaims: ["create", "", "persistentvolumeclaims", ""],
  createJobs: ["create", "batch", "jobs", ""],
  changeCronJob: ["patch", "batch", "cronjobs", ""],
  restoreBackups: ["create", "stead.dev", "restores", ""],
  createBackups: ["create", "stead.dev", "backups", ""],
  createBranches: ["create", "stead.dev", "branches", ""],
  listNodes: ["list", "", "nodes", ""],
} as const;

const CLUSTER_CHECKS = {
  changeNodes: ["patch", "", "nodes", ""],
  evictPods: ["create", "", "pods", "eviction"],
} as const;

export type Permission = keyof typeof ACCESS_CHECKS | keyof typeof CLUSTER_CHECKS;
export type Permissions = ReadonlySet<Permission>;

interface Review {
  status?: { allowed?: boolean };
}

/** The attempt limit for an access review, and the initial backoff in milliseconds. */
const MAX_ATTEMPTS = 8;
const INITIAL_BACKOFF = 250;

/** Submits a SelfSubjectAccessReview. A rejected review counts as denied. */
async function isAllowed(review: object): Promise<boolean> {
  const path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
  for (let tries = 0; tries < MAX_ATTEMPTS; tries += 1) {
    try {
      return (await requestJson<Review>(path, post(review))).status?.allowed === true;
    } catch (error) {
      if (isPermanent(error)) return false;
    }
    // Retry, so that a transient API failure does not hide a button.
    await new Promise((resolve) => window.setTimeout(resolve, INITIAL_BACKOFF * 2 ** tries));
  }
  return false;
}

/** Checks the permissions in a namespace, or those for the whole cluster, concurrently. */
export async function fetchPermissions(namespace: string | undefined): Promise<Permissions> {
  const checks = namespace === undefined ? CLUSTER_CHECKS : ACCESS_CHECKS;
  const permissions = Object.entries(checks) as [Permission, readonly [string, string, string, string]][];
  const allowed = await Promise.all(permissions.map(async ([permission, [verb, group, resource, subresource]]) => {
    const resourceAttributes = { namespace: resource === "nodes" ? undefined : namespace, verb, group, resource, subresource };
    const review = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } };
    return (await isAllowed(review)) ? [permission] : [];
  }));
  return new Set(allowed.flat());
}
