/** The rollout, replicas and retained PVCs of a StatefulSet. */

import type { VNode } from "preact";

import type { StatefulSet } from "../data/objects.ts";
import { build, summary } from "../model/stateful-set.ts";
import type { Controls } from "./card.tsx";
import { memo } from "./common.tsx";
import { PvcUsage } from "./pods.tsx";
import { ReplicaList } from "./replicas.tsx";

const MAX_RETAINED = 12;

interface Props extends Controls {
  set: StatefulSet;
  /** Increases whenever the replicas need to be rendered again. */
  version: number;
}

export const SetReplicas = memo(function SetReplicas({ page, set, selected, onSelect }: Props): VNode {
  const model = build(set, page.store.owned(set.metadata.uid), page.store.all("persistentvolumeclaims"), Date.now());
  const { replicas, retained } = model;
  return (
    <>
      {(model.isRolling || model.isPaused || replicas.length > model.wanted) && <p class="card-note">{summary(model)}</p>}
      {replicas.length === 0 ? <p class="placeholder">Scaled to 0 replicas.</p>
        : <ReplicaList page={page} model={model} selected={selected} onSelect={onSelect} />}
      {retained.length > 0 && (
        <div class="card-note retained">
          <span>Kept from removed replicas:</span>
          {retained.slice(0, MAX_RETAINED).map((pvc) => (
            <PvcUsage key={pvc.claim} page={page} pvc={{ ...pvc, volume: pvc.claim }} />
          ))}
          {retained.length > MAX_RETAINED && <span>and {retained.length - MAX_RETAINED} more</span>}
        </div>
      )}
    </>
  );
});
