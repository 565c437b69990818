/** The state of backups. */

import { groupBy, newestFirst, type Backup, type BackupSchedule } from "../data/objects.ts";
import { compareHealth, type Health } from "./health.ts";
import { compareNames } from "./text.ts";

/** The backups of one scope to one repository. */
export interface BackupSeries {
  /** A namespace, or "All namespaces". */
  scope: string;
  repository: string;
  schedules: string[];
  health: Health;
  lastComplete: Backup["status"];
}

/** Summarises Backups and their schedules, most urgent first. */
export function backupSeries(backups: Backup[], schedules: BackupSchedule[]): BackupSeries[] {
  const ordered = newestFirst(backups);
  // A spec may name its repository by URL or not at all; a Backup's status has the resolved name.
  const resolved = (reference = "") => ordered.find(({ spec, status }) =>
    (spec?.repository ?? "") === reference && status?.repository)?.status?.repository ?? reference;
  const keyOf = ({ metadata, spec }: Backup | BackupSchedule, repository?: string) =>
    `${spec?.allNamespaces ? "All namespaces" : metadata.namespace}\n${repository || resolved(spec?.repository)}`;
  const made = groupBy(ordered, (backup) => keyOf(backup, backup.status?.repository));
  const planned = groupBy(schedules, (schedule) => keyOf(schedule));
  return [...new Set([...made.keys(), ...planned.keys()])].sort(compareNames).map((key) => {
    const [scope = "", repository = ""] = key.split("\n");
    const [own, ownSchedules] = [made.get(key) ?? [], planned.get(key) ?? []];
    const finished = own.flatMap(({ status }) => (status?.completionTime ? [status] : []))
      .sort((a, b) => (b.completionTime ?? "").localeCompare(a.completionTime ?? ""));
    return {
      scope, repository, health: seriesHealth(finished[0], finished.length < own.length, ownSchedules),
      schedules: ownSchedules.map(({ spec }) => `${spec?.schedule} ${spec?.timeZone ?? "UTC"}`),
      lastComplete: finished.find(({ phase }) => phase === "Completed"),
    };
  }).sort((a, b) => compareHealth(a.health, b.health));
}

function seriesHealth(last: Backup["status"], isRunning: boolean, schedules: BackupSchedule[]): Health {
  if (last?.phase === "Failed") return { state: "failed", label: "Failed", detail: last.message };
  if (last?.phase === "Partial") return { state: "warning", label: "Partial", detail: last.message };
  if (schedules.some(({ status }) => status?.overdue)) return { state: "warning", label: "Overdue" };
  if (isRunning) return { state: "starting", label: "Running" };
  if (schedules.length > 0 && schedules.every(({ spec }) => spec?.suspend)) return { state: "empty", label: "Suspended" };
  return last ? { state: "ready", label: "Complete" } : { state: "empty", label: "Scheduled" };
}
