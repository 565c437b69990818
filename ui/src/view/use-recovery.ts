/** Keeps the output of `stead restore --list` current. */

import { fetchRestorePoints, type RestorePoints } from "../data/recovery.ts";
import type { Task } from "../data/tasks.ts";
import type { Page } from "../page.ts";
import { useDebounced, usePoll, useTasks, type Polled } from "./hooks.ts";

/** A listing reads every repository, so it is mostly repeated because an operation has ended. */
const POLL_INTERVAL = 60_000;
const MEMBERS = ["statefulsets", "deployments", "persistentvolumeclaims"] as const;

export interface Recovery extends Polled<RestorePoints | undefined> {
  /** The argument by which the page names its workload or PVC. */
  argument: string;
  tasks: Task[];
}

/** Without an argument, or on another cluster, it has only the tasks. */
export function useRecovery(page: Page, argument: string): Recovery {
  const { store, namespace, session } = page;
  const tasks = useTasks(page);
  const restores = [...store.all("restores").values()].filter(({ spec }) => !spec?.dryRun);
  const ended = [...page.backups(), ...restores].filter(({ status }) => /Completed|Partial|Failed/.test(status?.phase ?? ""));
  const snapshots = [...store.all("volumesnapshots").values()].filter(({ status }) => status?.readyToUse);
  const members = MEMBERS.flatMap((resource) => [...store.all(resource).values()]);
  // A restore has a finalizer until it can be undone.
  const objects = [...ended, ...snapshots, ...members].map(({ metadata }) => `${metadata.uid} ${metadata.finalizers?.length}`);
  const endedTasks = tasks.filter(({ exitCode }) => exitCode !== null).map(({ id }) => id);
  const version = useDebounced([...objects, ...endedTasks].join());
  const polled = usePoll(version, POLL_INTERVAL, async () =>
    (session.isStead && argument !== "" ? fetchRestorePoints(namespace, argument) : undefined));
  return { ...polled, argument, tasks };
}
