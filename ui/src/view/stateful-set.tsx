/** The card of a StatefulSet: header, explanation, replicas and retained PVCs. */

import type { VNode } from "preact";
import { useRef } from "preact/hooks";

import type { StatefulSet } from "../data/objects.ts";
import { earlierRevisions, pause, restart, scaleSet, undo, type Action } from "../model/actions.ts";
import { lastBackup } from "../model/backup.ts";
import { build, summary, type SetModel } from "../model/stateful-set.ts";
import type { Page } from "../page.ts";
import { Causes } from "./causes.tsx";
import { ReplicaList, PvcUsage, shortRevision } from "./replicas.tsx";
import { Plots } from "./plots.tsx";
import { Age, memo, useVisible } from "./common.tsx";

export interface CardProps {
  page: Page;
  set: StatefulSet;
  /** Increases whenever the card needs to be rendered again. */
  version: number;
  selected: string | undefined;
  onSelect: (name: string) => void;
  onAction: (action: Action) => void;
}

export const StatefulSetCard = memo(function StatefulSetCard(props: CardProps): VNode {
  const { page, set } = props;
  const [element, visible] = useVisible();
  const last = useRef<VNode | undefined>(undefined);
  // Off-screen cards reuse their last rendering.
  if (visible || last.current === undefined) {
    const model = build(set, page.store.owned(set.metadata.uid), page.store.all("persistentvolumeclaims"), Date.now());
    last.current = visible ? <CardContent {...props} model={model} /> : <CardHeader {...props} model={model} />;
  }
  const rows = Math.min(set.spec?.replicas ?? 1, 16);
  return (
    <article class="set-card" ref={element} data-set={set.metadata.name} aria-label={`StatefulSet ${set.metadata.name}`}
      style={{ containIntrinsicHeight: `auto ${120 + rows * 64}px` }}>
      {last.current}
    </article>
  );
});

function CardContent(props: CardProps & { model: SetModel }): VNode {
  const { page, model, set } = props;
  const history = page.usage.history(set.metadata.uid ?? "");
  const backup = lastBackup(set);
  return (
    <>
      <CardHeader {...props} />
      <div class="card-body">
        <Causes causes={page.why("StatefulSet", set.metadata.name)} isFailure={hasFailure(model)} />
        <ReplicaList page={page} model={model} selected={props.selected} onSelect={props.onSelect} />
        {model.replicas.length === 0 && <p class="placeholder">Scaled to 0 replicas.</p>}
        {model.retained.length > 0 && (
          <div class="retained">
            <span>Kept from removed replicas:</span>
            {model.retained.slice(0, 12).map((pvc) => (
              <PvcUsage key={pvc.claim} page={page} pvc={{ ...pvc, volume: pvc.claim }} />
            ))}
            {model.retained.length > 12 && <span>and {model.retained.length - 12} more</span>}
          </div>
        )}
        {backup && <p class="last-backup">Last complete backup: {backup.id}, <Age at={backup.time} /> ago</p>}
        <Plots history={history} points={history?.at.length ?? 0} />
      </div>
    </>
  );
}

function hasFailure(model: SetModel): boolean {
  return model.replicas.some((replica) => replica.display.state === "failed");
}

function CardHeader({ page, model, set, onAction }: CardProps & { model: SetModel }): VNode {
  const { name } = set.metadata;
  const image = set.spec?.template?.spec?.containers?.map((container) => container.image).join(", ");
  const update = set.status?.updateRevision;
  return (
    <header class={model.ready < model.wanted || model.isRolling ? "card-header busy" : "card-header"}>
      <div class="title">
        <h2>{name}</h2>
        <span class="sum">{summary(model)}</span>
      </div>
      <span class="template" title={`revision ${update ?? "unknown"}: ${image ?? ""}`}>
        {image} {update !== undefined && <span class="revision new">{shortRevision(model, update)}</span>}
      </span>
      <Buttons page={page} model={model} set={set} onAction={onAction} />
    </header>
  );
}

function Buttons({ page, model, set, onAction }: Pick<CardProps, "page" | "set" | "onAction"> & { model: SetModel }): VNode {
  const { permissions, store, session } = page;
  const earlier = earlierRevisions(set, store.all("controllerrevisions").values());
  const mayChange = permissions.has("changeSet");
  return (
    <div class="actions" role="group" aria-label={`Actions for ${set.metadata.name}`}>
      {permissions.has("scaleSet") && <button type="button" onClick={() => onAction(scaleSet(set))}>Scale</button>}
      {mayChange && <button type="button" onClick={() => onAction(restart("StatefulSet", set))}>Restart</button>}
      {mayChange && session.isStead && (
        <button type="button" onClick={() => onAction(pause("StatefulSet", set, model.isPaused))}>
          {model.isPaused ? "Resume" : "Pause"}
        </button>
      )}
      {mayChange && earlier.length > 0 && (
        <button type="button" onClick={() => onAction(undo("StatefulSet", set, earlier))}>Undo</button>
      )}
    </div>
  );
}
