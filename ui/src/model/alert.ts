/** Selects and orders alerts. */

import type { Alert } from "../data/objects.ts";
import { objectKey } from "./findings.ts";
import { compareHealth, type Health } from "./health.ts";

/** Returns the object of an alert, named as in a finding. */
export function subjectOf({ metadata: { namespace }, spec }: Alert): { namespace?: string; object: string } {
  const { kind = "", name = "" } = spec?.subject ?? {};
  // The alerts of nodes are in kube-system.
  return { namespace: kind === "Node" ? undefined : namespace, object: `${kind.toLowerCase()}/${name}` };
}

export function alertKey(alert: Alert): string {
  return objectKey(subjectOf(alert));
}

export function isSilenced({ status }: Alert, now: number): boolean {
  return Date.parse(status?.silencedUntil ?? "") > now;
}

export function alertHealth({ spec }: Alert): Health {
  const detail = spec?.summary;
  if (spec?.severity === "critical") return { state: "failed", label: "Critical", detail };
  return { state: "warning", label: "Warning", detail };
}

/** Returns the firing alerts by severity and then newest first, with the silenced ones last. */
export function firingAlerts(alerts: Iterable<Alert>, now: number): Alert[] {
  return [...alerts].filter(({ status }) => status?.state === "Firing").sort((a, b) =>
    Number(isSilenced(a, now)) - Number(isSilenced(b, now)) || compareHealth(alertHealth(a), alertHealth(b))
    || (b.status?.since ?? "").localeCompare(a.status?.since ?? ""));
}

/**
 * Adds the session's connection flags to an alert's command; `stead up` does not take them. Commands omit the namespace
 * `default`, which may not be the session's.
 */
export function withProgram(command: string, program: string, sessionNamespace: string): string {
  const namespace = sessionNamespace === "default" || command.includes(" -n ") ? "" : " -n default";
  return command.replace(/(?<=^|&& |\| |\$\()stead (?!up\b)/g, () => `${program}${namespace} `);
}

/** Returns the description before and after the command, without the summary. A command may have preconditions. */
export function alertDetails({ spec: { summary, description = "", command } = {} }: Alert): [string, string] {
  const lines = description.trimEnd().split("\n").filter((line, index) => index > 0 || line !== summary);
  const end = lines.findIndex((line) => line.endsWith(`: ${command}`)) + 1;
  if (!command || end === 0) return [lines.join("\n"), ""];
  return [lines.slice(0, end).join("\n").slice(0, -command.length - 1), lines.slice(end).join("\n")];
}
