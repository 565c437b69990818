/** The buttons of a workload. Those that the user has no permission for are omitted. */

import type { VNode } from "preact";

import type { CronJob, Deployment, StatefulSet } from "../data/objects.ts";
import {
  earlierReplicaSets, earlierRevisions, pause, restart, runNow, scaleDeployment, scaleSet, suspend, undo, undoWithData,
  type Action,
} from "../model/actions.ts";
import { PAUSED } from "../model/stateful-set.ts";
import type { Page } from "../page.ts";
import type { WorkloadProps } from "./card.tsx";

type Button = [label: string, isAvailable: boolean, action: () => Action];

export function Actions({ page, workload, onAction, children }: WorkloadProps & { children?: VNode }): VNode | null {
  const { type, name, object } = workload;
  const buttonsOf = { statefulset: setButtons, deployment: deploymentButtons, cronjob: cronJobButtons }[type];
  const buttons = (object && buttonsOf?.(page, object))?.filter(([, isAvailable]) => isAvailable) ?? [];
  if (buttons.length === 0 && !children) return null;
  return (
    <div class="actions" role="group" aria-label={`Actions for ${name}`}>
      {buttons.map(([label, , action]) => <button key={label} type="button" onClick={() => onAction(action())}>{label}</button>)}
      {children}
    </div>
  );
}

function setButtons({ permissions, store, session }: Page, set: StatefulSet): Button[] {
  const earlier = earlierRevisions(set, store.all("controllerrevisions").values());
  const isPaused = set.metadata.annotations?.[PAUSED] === "true";
  const mayChange = permissions.has("changeSet");
  const mayRestore = session.isStead && permissions.has("restoreBackups");
  return [
    ["Scale", permissions.has("scaleSet"), () => scaleSet(set)],
    ["Restart", mayChange, () => restart("StatefulSet", set)],
    [isPaused ? "Resume" : "Pause", mayChange && session.isStead, () => pause("StatefulSet", set, isPaused)],
    ["Undo", mayChange && earlier.length > 0, () => undo("StatefulSet", set, earlier)],
    ["Undo with data", mayChange && earlier.length > 0 && mayRestore, () => undoWithData("StatefulSet", set)],
  ];
}

function deploymentButtons({ permissions, store, session }: Page, deployment: Deployment): Button[] {
  const earlier = earlierReplicaSets(deployment, store.all("replicasets").values());
  const isPaused = deployment.spec?.paused === true;
  const mayChange = permissions.has("changeDeployment");
  const mayRestore = session.isStead && permissions.has("restoreBackups");
  return [
    ["Scale", permissions.has("scaleDeployment"), () => scaleDeployment(deployment)],
    ["Restart", mayChange, () => restart("Deployment", deployment)],
    [isPaused ? "Resume" : "Pause", mayChange, () => pause("Deployment", deployment, isPaused)],
    ["Undo", mayChange && earlier.length > 0, () => undo("Deployment", deployment, earlier)],
    ["Undo with data", mayChange && earlier.length > 0 && mayRestore, () => undoWithData("Deployment", deployment)],
  ];
}

function cronJobButtons({ permissions }: Page, cronJob: CronJob): Button[] {
  return [
    ["Run now", permissions.has("createJobs"), () => runNow(cronJob, new Date())],
    [cronJob.spec?.suspend ? "Resume" : "Suspend", permissions.has("changeCronJob"), () => suspend(cronJob)],
  ];
}
