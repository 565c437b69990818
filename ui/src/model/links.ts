/** Finds the page of an object that a finding or an alert names. */

import type { Finding } from "../data/status.ts";
import { formatRoute, volumeLink } from "../route.ts";
import { objectKey } from "./findings.ts";
import { idOf, keyOf, type Workload } from "./workload.ts";

/** An object without a page of its own leads to a workload that it affects, or else to its namespace. */
export function linkOf(subject: Pick<Finding, "namespace" | "object" | "affects">, workloads: Workload[]): string | undefined {
  const [namespace = "", kind, name = ""] = objectKey(subject).split("/");
  if (kind === "node") return formatRoute({ node: name });
  if (kind === "namespace") return formatRoute({ namespace: name });
  if (kind === "persistentvolumeclaim") return volumeLink(namespace, name);
  if (namespace === "") return undefined;
  const keys = [subject, ...(subject.affects ?? [])].map(objectKey);
  const [workload] = keys.flatMap((key) => workloads.find((each) => keyOf(each) === key) ?? []);
  return formatRoute({ namespace, workload: workload && idOf(workload), pod: kind === "pod" ? name : undefined });
}
