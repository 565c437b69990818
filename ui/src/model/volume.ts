/** The state and the users of a PVC. */

import type { Claim } from "../data/objects.ts";
import { isClaimOf } from "../data/store.ts";
import type { Health } from "./health.ts";
import { claimsOf } from "./pod.ts";
import type { Workload } from "./workload.ts";

export function usesClaim({ type, object, template, pods }: Workload, claim: string): boolean {
  return (type === "statefulset" && object !== undefined && isClaimOf(object, claim))
    || [template ?? {}, ...pods].some((pod) => claimsOf(pod).includes(claim));
}

export function claimHealth({ metadata, status }: Claim): Health {
  if (metadata.deletionTimestamp !== undefined) return { state: "terminating", label: "Terminating" };
  if (metadata.annotations?.["stead.dev/restoring"]) return { state: "starting", label: "Held by a restore" };
  const label = status?.phase ?? "Pending";
  return { state: label === "Bound" ? "ready" : label === "Lost" ? "failed" : "starting", label };
}
