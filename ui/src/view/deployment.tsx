/** The card of a Deployment and its pods. */

import type { VNode } from "preact";

import type { Deployment, Pod } from "../data/objects.ts";
import { controllerOf } from "../data/objects.ts";
import { pause, restart, scaleDeployment, undo, type Action } from "../model/actions.ts";
import { isReady, summarizePod } from "../model/pod.ts";
import type { Page } from "../page.ts";
import { Causes } from "./causes.tsx";
import { StatusIcon, memo } from "./common.tsx";

export interface CardProps {
  page: Page;
  deployment: Deployment;
  version: number;
  selected: string | undefined;
  onSelect: (name: string) => void;
  onAction: (action: Action) => void;
}

const REVISION = "deployment.kubernetes.io/revision";
/** Pods beyond this limit are only counted. */
const MAX_PODS = 300;

interface DeploymentPods {
  pods: Pod[];
  /** The names of the pods at the latest revision. */
  updated: Set<string>;
  earlier: { revision: number; label: string }[];
}

/** Collects the pods of the Deployment's ReplicaSets in creation order. */
function deploymentPods({ store }: Page, deployment: Deployment): DeploymentPods {
  const sets = [...store.all("replicasets").values()].filter((set) => controllerOf(set)?.uid === deployment.metadata.uid);
  const revision = (object: { metadata: { annotations?: Record<string, string> } }) =>
    Number(object.metadata.annotations?.[REVISION] ?? 0);
  const newest = Math.max(0, ...sets.map(revision));
  const pods = sets.flatMap((set) => [...store.owned(set.metadata.uid).values()]);
  pods.sort((a, b) => (a.metadata.creationTimestamp ?? "").localeCompare(b.metadata.creationTimestamp ?? "")
    || a.metadata.name.localeCompare(b.metadata.name));
  const current = sets.filter((set) => revision(set) === newest);
  return {
    pods, updated: new Set(current.flatMap((set) => [...store.owned(set.metadata.uid).keys()])),
    earlier: sets.filter((set) => revision(set) < newest && revision(set) > 0).sort((a, b) => revision(b) - revision(a))
      .map((set) => ({ revision: revision(set), label: `${revision(set)} (${set.metadata.name})` })),
  };
}

export const DeploymentCard = memo(function DeploymentCard({ page, deployment, selected, onSelect, onAction }: CardProps): VNode {
  const { name } = deployment.metadata;
  const { pods, updated, earlier } = deploymentPods(page, deployment);
  const ready = pods.filter(isReady).length;
  const isPaused = deployment.spec?.paused === true;
  const { permissions } = page;
  const handler = (action: Action) => () => onAction(action);
  return (
    <article class="deployment-card" data-deployment={name} aria-label={`Deployment ${name}`}>
      <header>
        <h2>{name}</h2>
        <span class="sum">{ready} of {deployment.spec?.replicas ?? 1} ready{isPaused && ", paused"}</span>
        <div class="actions" role="group" aria-label={`Actions for ${name}`}>
          {permissions.has("scaleDeployment") && (
            <button type="button" onClick={handler(scaleDeployment(deployment))}>Scale</button>
          )}
          {permissions.has("changeDeployment") && (
            <>
              <button type="button" onClick={handler(restart("Deployment", deployment))}>Restart</button>
              <button type="button" onClick={handler(pause("Deployment", deployment, isPaused))}>
                {isPaused ? "Resume" : "Pause"}
              </button>
              {earlier.length > 0 && (
                <button type="button" onClick={handler(undo("Deployment", deployment, earlier))}>Undo</button>
              )}
            </>
          )}
        </div>
      </header>
      <Causes causes={page.why("Deployment", name)} isFailure={pods.some((pod) => summarizePod(pod).state === "failed")} />
      <ul class="pods">
        {pods.slice(0, MAX_PODS).map((pod) => {
          const display = summarizePod(pod);
          const suffix = pod.metadata.name.split("-").at(-1);
          return (
            <li key={pod.metadata.name}>
              <button type="button" class={selected === pod.metadata.name ? "pod selected" : "pod"}
                title={`${pod.metadata.name}: ${display.text}`} onClick={() => onSelect(pod.metadata.name)}>
                <StatusIcon state={display.state} isOld={!updated.has(pod.metadata.name)} />
                <span class="name">{suffix}</span>{" "}
                <span class={display.state === "ready" ? "hidden" : "state"}>{display.text}</span>
              </button>
            </li>
          );
        })}
        {pods.length > MAX_PODS && <li>and {pods.length - MAX_PODS} more</li>}
      </ul>
    </article>
  );
});
