/** Looks up and groups the output of `stead status`. */

import { groupBy } from "../data/objects.ts";
import type { DataOwner, Finding, StatusReport } from "../data/status.ts";

/** Identifies an object. Findings name a kind with or without its group, and a PVC in two ways. */
export function objectKey({ namespace = "", object = "" }: Pick<Finding, "namespace" | "object">): string {
  const [type = "", name] = object.split("/");
  const [kind] = type.toLowerCase().split(".");
  return `${namespace}/${kind === "pvc" ? "persistentvolumeclaim" : kind}/${name}`;
}

/** A report of `stead status`, indexed by `objectKey`. */
export class StatusIndex {
  readonly report: StatusReport;
  private readonly findings = new Map<string, Set<Finding>>();
  private readonly data: Map<string, DataOwner>;
  private readonly starting: Set<string>;

  constructor(report: StatusReport) {
    this.report = report;
    this.data = new Map(report.data.map((owner) => [objectKey(owner), owner]));
    this.starting = new Set(report.starting.map(objectKey));
    for (const finding of report.findings) {
      for (const key of [finding, ...(finding.affects ?? [])].map(objectKey)) {
        this.findings.set(key, (this.findings.get(key) ?? new Set<Finding>()).add(finding));
      }
    }
  }

  /** Returns the findings that are about any of the objects or affect one, the most urgent first. */
  findingsOf(keys: string[]): Finding[] {
    const found = new Set(keys.flatMap((key) => [...(this.findings.get(key) ?? [])]));
    return found.size < 2 ? [...found] : this.report.findings.filter((finding) => found.has(finding));
  }

  dataOf(key: string): DataOwner | undefined {
    return this.data.get(key);
  }

  isStarting(key: string): boolean {
    return this.starting.has(key);
  }
}

/** Merges the findings with the same message, as the command does. */
export function groupFindings(findings: Finding[]): [Finding, ...Finding[]][] {
  const groups = groupBy(findings, ({ category, message }) => `${category} ${message}`);
  return [...groups.values()] as [Finding, ...Finding[]][];
}
