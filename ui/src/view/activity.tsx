/** The progress of a page's tasks, and of the restores and backups of its volumes. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import type { Backup, Restore } from "../data/objects.ts";
import { messageOf } from "../data/server.ts";
import { fetchTasks, INTERRUPTED, stopTask, type Task } from "../data/tasks.ts";
import type { LiveState } from "../live-state.ts";
import type { Action } from "../model/actions.ts";
import { undoRestore } from "../model/data-actions.ts";
import { undoOfTask } from "../model/files.ts";
import type { Health } from "../model/health.ts";
import { canUndo, lastRestore, restoreHealth, restoreSource, STEPS } from "../model/restore.ts";
import { bytes, commandLine } from "../model/text.ts";
import type { Scope } from "../model/volume.ts";
import type { Page } from "../page.ts";
import { currentPage, formatRoute } from "../route.ts";
import { Age, Command } from "./common.tsx";
import { usePoll } from "./hooks.ts";
import { Section, useLimit } from "./section.tsx";
import { Status, StatusIcon } from "./status.tsx";

const POLL_INTERVAL = 1000;
const INITIAL_TASKS = 3;

interface Props {
  state: LiveState;
  operations?: VNode[];
  onAction?: (action: Action) => void;
}

export function Activity({ state, operations = [], onAction }: Props): VNode | null {
  const [earlier] = useState(state.lastTask);
  const all = usePoll(String(state.lastTask), POLL_INTERVAL, () => fetchTasks(currentPage())).value ?? [];
  const [tasks, more] = useLimit(all, INITIAL_TASKS);
  if (tasks.length + operations.length === 0) return null;
  return (
    <Section title="Activity">
      {operations}
      {tasks.map((task) => (
        <TaskProgress key={task.id} task={task} program={state.program} onAction={onAction}
          isNew={task.id === state.lastTask && task.id !== earlier} />
      ))}
      {more}
    </Section>
  );
}

function taskHealth({ exitCode }: Task): Health {
  if (exitCode === null) return { state: "starting", label: "Running" };
  if (exitCode === INTERRUPTED) return { state: "terminating", label: "Stopped" };
  return exitCode === 0 ? { state: "done", label: "Done" } : { state: "failed", label: "Failed" };
}

interface TaskProps extends Pick<Props, "onAction"> {
  task: Task;
  program: string;
  isNew: boolean;
}

function TaskProgress({ task, program, isNew, onAction }: TaskProps): VNode {
  const summary = useRef<HTMLElement>(null);
  const [failure, setFailure] = useState("");
  useEffect(() => void (isNew && summary.current?.focus()), [isNew]);
  const stop = () => stopTask(task).then(() => summary.current?.focus(), (error: unknown) => setFailure(messageOf(error)));
  // Other operations run in the cluster, and would continue without their command.
  const canStop = task.exitCode === null && task.arguments[0] === "drain";
  const undo = undoOfTask(task);
  return (
    <details class="task" id={`task-${task.id}`} open={isNew || task.exitCode !== 0}>
      <summary class="headline" ref={summary}>
        <span aria-live="polite"><Status health={taskHealth(task)} /></span> <strong>{task.title}</strong>
        <span class="when"><Age at={task.started} /> ago</span>
      </summary>
      <Command line={`${program} ${commandLine(task.arguments.filter((word) => word !== "--yes"))}`} />
      {task.output && <pre class="words">{task.output}</pre>}
      {undo && onAction && <p><button type="button" onClick={() => onAction(undo)}>Undo…</button></p>}
      {canStop && (
        <p class="detail">
          <button type="button" onClick={() => void stop()}>Stop</button> The node stays cordoned, and requested moves continue.
        </p>
      )}
      {failure && <p class="failure" role="alert">{failure}</p>}
    </details>
  );
}

interface DataProps {
  page: Page;
  onAction: (action: Action) => void;
}

export function DataActivity({ scope, ...props }: DataProps & { scope: Scope }): VNode {
  const { page } = props;
  const restore = lastRestore(scope, page.store.all("restores").values(), Date.now());
  const backups = page.backups().filter(({ status }) => scope.claims.length > 0 && status?.phase === "Running");
  return (
    <Activity state={page} onAction={props.onAction} operations={[
      ...(restore ? [<RestoreProgress key="restore" {...props} restore={restore} />] : []),
      ...backups.map((backup) => <BackupProgress key={backup.metadata.uid} backup={backup} />),
    ]} />
  );
}

function RestoreProgress({ page, restore, onAction }: DataProps & { restore: Restore }): VNode {
  const { metadata: { name, creationTimestamp }, spec, status } = restore;
  const health = restoreHealth(restore);
  const current = Object.keys(STEPS).indexOf(status?.phase ?? "Pending");
  const copy = spec?.toNamespace;
  return (
    <div class="padded">
      <div class="headline">
        <span role="status"><Status health={health} /></span>
        <span>from {restoreSource(restore)}{copy && " into namespace"}</span>
        {copy && <a href={formatRoute({ namespace: copy })}>{copy}</a>}
        <code class="muted">{name}</code>
        {canUndo(restore) && page.permissions.has("restoreBackups") && (
          <button type="button" onClick={() => onAction(undoRestore(page.namespace, name))}>Undo the restore…</button>
        )}
        <span class="when"><Age at={creationTimestamp} /> ago</span>
      </div>
      {current >= 0 && (
        <ol class="steps">
          {Object.values(STEPS).map((label, index) => (
            <li key={label} aria-current={index === current ? "step" : undefined}>
              <StatusIcon state={index < current ? "done" : index === current ? "starting" : "empty"} /> {label}
            </li>
          ))}
        </ol>
      )}
      {health.detail && <p class="detail">{health.detail}</p>}
    </div>
  );
}

function BackupProgress({ backup: { metadata, status } }: { backup: Backup }): VNode {
  const { bytesDone = 0, bytesTotal = 0 } = status?.progress ?? {};
  return (
    <div class="padded headline">
      <Status health={{ state: "starting", label: "Backing up" }} />
      <code class="muted">{metadata.name}</code>
      {bytesTotal > 0 && (
        <><progress aria-label="Backup" value={bytesDone} max={bytesTotal} /> {bytes(bytesDone)} of {bytes(bytesTotal)}</>
      )}
      <span class="detail">{status?.message}</span>
    </div>
  );
}
