/** Groups the findings of `stead status`. */

import type { Finding } from "../data/status.ts";
import { listed } from "./text.ts";

/** A finding, with all objects that it applies to. The command is that of the first. */
export interface FindingGroup extends Pick<Finding, "category" | "message" | "command"> {
  subject: string;
}

/** Merges the findings with the same message, as the command does. */
export function groupFindings(findings: Finding[]): FindingGroup[] {
  const groups = new Map<string, [Finding, ...Finding[]]>();
  for (const finding of findings) {
    const key = `${finding.category} ${finding.message}`;
    const group = groups.get(key);
    if (group) group.push(finding);
    else groups.set(key, [finding]);
  }
  return [...groups.values()].map((group) => {
    const [{ category, message, command }] = group;
    return { category, message, command, subject: listed(group.map(subjectOf)) };
  });
}

function subjectOf({ namespace, object }: Finding): string {
  if (object === undefined) return namespace ?? "Cluster";
  return namespace === undefined ? object : `${object} (${namespace})`;
}
