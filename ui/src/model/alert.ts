/** Selects and orders alerts. */

import type { Alert } from "../data/objects.ts";
import { compareHealth, type Health } from "./health.ts";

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

/** Adds the session's connection flags to an alert's command. `stead up` does not take them. */
export function withProgram(command: string, program: string): string {
  return command.replace(/(?<=^|&& |\| |\$\()stead (?!up\b)/g, () => `${program} `);
}

/** Returns the description without the summary and the command, which are shown separately. */
export function alertDetails({ spec: { summary, description = "", command } = {} }: Alert): string {
  const text = description.trimEnd().split("\n").filter((line, index) => index > 0 || line !== summary).join("\n");
  return command && text.endsWith(`: ${command}`) ? text.slice(0, -command.length - 1) : text;
}
