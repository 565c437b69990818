/** The recovery view: the copies of a workload on a time line, with its updates and restores. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { fetchTimeline } from "../data/history.ts";
import { fetchRepositories, listArguments, type RestorePoints } from "../data/recovery.ts";
import { messageOf } from "../data/server.ts";
import type { Action } from "../model/actions.ts";
import { backUp, restoreNewest, restorePoint, restoreToTime, takeSnapshot, undoRestore } from "../model/data-actions.ts";
import { LANES, momentsOf, type Moment } from "../model/moments.ts";
import { clock, commandLine, listed, localTimes } from "../model/text.ts";
import type { Page } from "../page.ts";
import { Age, Command, withCode } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { Choice, Section, Table, Warnings } from "./section.tsx";
import { TimeAxis } from "./time-axis.tsx";
import type { Recovery } from "./use-recovery.ts";

const INITIAL_ROWS = 12;
const HOUR = 3_600_000;
const RANGES = { "1h": "Hour", "24h": "Day", "168h": "Week", all: "All" };
const KINDS: Record<string, string | undefined> = { sts: "StatefulSet", deploy: "Deployment" };
const TIMELINE_INTERVAL = 10_000;
const MAX_TIMELINE_ENTRIES = 5000;

interface Props {
  page: Page;
  recovery: Recovery;
  /** The PVC, on its own page. */
  claim?: string;
  /** Whether the object of the page exists. */
  exists: boolean;
  onAction: (action: Action) => void;
}

export function RecoveryView(props: Props): VNode | null {
  const { page, recovery: { value: points, error, argument }, exists } = props;
  const isStateless = points !== undefined && exists && points.claims.length + points.restores.length === 0;
  if (!page.session.isStead || argument === "" || isStateless) return null;
  const warnings = error ? [messageOf(error).replace(/^error: /, "")] : points?.warnings ?? [];
  return (
    <Section title="Recovery" note={points && `of ${points.workload}`} tools={<Buttons {...props} />}>
      <Warnings texts={warnings} />
      {points ? <TimeLine {...props} points={points} />
        : !error && <p class="placeholder">Reading the nodes and repositories…</p>}
      <div class="padded"><Command line={`${page.program} ${commandLine(listArguments(page.namespace, argument))}`} /></div>
    </Section>
  );
}

function Buttons({ page, recovery: { value: points, error, argument }, claim, exists, onAction }: Props): VNode | null {
  const { namespace, permissions } = page;
  if (points === undefined && !error) return null;
  const target = { namespace, workload: points?.workload ?? argument };
  // A time would select an older copy than the volumes that a deleted workload has left.
  const isLost = points ? points.isDeleted || points.hasLostData : !exists;
  const snapshot = exists && permissions.has("takeSnapshots") && takeSnapshot(target, claim);
  const openBackup = async () => {
    // The repository of the newest backup is the default. Namespace users cannot list the others.
    const places = points?.items.filter(({ kind }) => kind === "Backup").flatMap(({ copies }) => Object.values(copies)) ?? [];
    const used = places.flatMap((place) => place.split("/")[1] ?? []);
    onAction(backUp(namespace, [...used, ...await fetchRepositories(namespace).catch(() => [])]));
  };
  return (
    <div class="actions">
      {snapshot && <button type="button" onClick={() => onAction(snapshot)}>Snapshot</button>}
      {exists && permissions.has("createBackups") && <button type="button" onClick={() => void openBackup()}>Back up now</button>}
      {permissions.has("restoreBackups") && (isLost
        ? <button type="button" class="primary" onClick={() => onAction(restoreNewest(target))}>Restore the newest data…</button>
        : Boolean(points?.items.length) && (
          <button type="button" onClick={() => onAction(restoreToTime(target, new Date(), permissions))}>
            Restore to a time…
          </button>
        ))}
    </div>
  );
}

function useMoments({ namespace }: Page, points: RestorePoints): Moment[] {
  const [type = "", name = ""] = points.workload.split("/");
  const kind = KINDS[type];
  const { value } = usePoll(points.workload, TIMELINE_INTERVAL, async () =>
    (kind ? (await fetchTimeline(namespace, { kind, name, since: "7d", limit: String(MAX_TIMELINE_ENTRIES) })).items : []));
  return momentsOf(points, value?.filter((entry) => entry.kind === kind && entry.name === name) ?? []);
}

function TimeLine({ page, points, onAction }: Props & { points: RestorePoints }): VNode {
  const all = useMoments(page, points);
  const [chosen, setRange] = useState<string>();
  if (all.length === 0) return <p class="placeholder">There is no snapshot and no backup yet.</p>;
  const now = Date.now();
  const oldest = Math.max(0, ...all.map(({ time }) => now - time));
  // The copies of the last day are the most wanted, and would be one mark on an axis of months.
  const isCrowded = oldest > 168 * HOUR && all.filter(({ time }) => now - time < 24 * HOUR).length > INITIAL_ROWS;
  const range = chosen ?? (isCrowded ? "24h" : "all");
  const age = range === "all" ? oldest : parseInt(range) * HOUR;
  const moments = all.filter(({ time }) => now - time <= age);
  const target = { namespace: page.namespace, workload: points.workload };
  const handlerOf = ({ point, restore }: Moment) => {
    if (!page.permissions.has("restoreBackups")) return undefined;
    if (point?.isUsable) return () => onAction(restorePoint(target, point, points.isDeleted, page.permissions));
    return restore?.canUndo ? () => onAction(undoRestore(target, restore)) : undefined;
  };
  const count = moments.filter(({ point }) => point).length;
  return (
    <>
      <div class="padded period">
        <span class="detail">{count} of {points.items.length} copies of {listed(points.claims)}</span>
        <Choice label="Period" options={RANGES} value={range} onChange={setRange} />
      </div>
      <TimeAxis moments={moments} age={age} now={now} handlerOf={handlerOf} />
      <Table class="stacked copies" items={moments} keyOf={({ lane, name, time }) => `${lane} ${name} ${time}`}
        limit={INITIAL_ROWS} columns={{
          Moment: ({ lane, name }) => <>{LANES[lane]} <code class="detail">{name}</code></>,
          Time: ({ time }) => (
            <span>{clock(time)} <span class="muted">· <Age at={new Date(time).toISOString()} /> ago</span></span>
          ),
          Details: ({ detail }) => detail && <span>{withCode(localTimes(detail))}</span>,
          Action: (moment) => <MomentButton moment={moment} onClick={handlerOf(moment)} />,
        }} />
    </>
  );
}

function MomentButton({ moment: { lane, name, point }, onClick }: { moment: Moment; onClick?: () => void }): VNode | null {
  const verb = point ? "Restore" : "Undo";
  const label = `${verb} ${lane.toLowerCase()} ${name}`;
  return onClick ? <button type="button" aria-label={label} onClick={onClick}>{verb}…</button> : null;
}
