/** The progress of a page's tasks, and of the restores and backups of its volumes. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import type { Backup, Restore } from "../data/objects.ts";
import { messageOf } from "../data/server.ts";
import { INTERRUPTED, stopTask, type Task } from "../data/tasks.ts";
import type { LiveState } from "../live-state.ts";
import type { Health } from "../model/health.ts";
import { lastRestore, restoreHealth, STEPS } from "../model/restore.ts";
import { bytes, commandLine, localTimes } from "../model/text.ts";
import type { Page } from "../page.ts";
import { formatRoute } from "../route.ts";
import { Age, Command } from "./common.tsx";
import { useTasks } from "./hooks.ts";
import { Section, useLimit } from "./section.tsx";
import { Status, StatusIcon } from "./status.tsx";
import type { Recovery } from "./use-recovery.ts";

const INITIAL_TASKS = 3;

export function Activity({ state }: { state: LiveState }): VNode {
  return <ActivityList state={state} all={useTasks(state)} operations={[]} />;
}

function ActivityList({ state, all, operations }: { state: LiveState; all: Task[]; operations: VNode[] }): VNode | null {
  const [earlier] = useState(state.lastTask);
  const [tasks, more] = useLimit(all, INITIAL_TASKS);
  if (tasks.length + operations.length === 0) return null;
  return (
    <Section title="Activity">
      {operations}
      {tasks.map((task) => (
        <TaskProgress key={task.id} task={task} program={state.program}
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

function TaskProgress({ task, program, isNew }: { task: Task; program: string; isNew: boolean }): VNode {
  const summary = useRef<HTMLElement>(null);
  const [failure, setFailure] = useState("");
  useEffect(() => void (isNew && summary.current?.focus()), [isNew]);
  const stop = () => stopTask(task).then(() => summary.current?.focus(), (error: unknown) => setFailure(messageOf(error)));
  // Other operations run in the cluster, and would continue without their command.
  const canStop = task.exitCode === null && task.arguments[0] === "drain";
  return (
    <details class="task" id={`task-${task.id}`} open={isNew || task.exitCode !== 0}>
      <summary class="headline" ref={summary}>
        <span aria-live="polite"><Status health={taskHealth(task)} /></span> <strong>{task.title}</strong>
        <span class="when"><Age at={task.started} /> ago</span>
      </summary>
      <Command line={`${program} ${commandLine(task.arguments.filter((word) => word !== "--yes"))}`} />
      {task.output && <pre class="words">{localTimes(task.output)}</pre>}
      {canStop && (
        <p class="detail">
          <button type="button" onClick={() => void stop()}>Stop</button> The node stays cordoned, and requested moves continue.
        </p>
      )}
      {failure && <p class="failure" role="alert">{failure}</p>}
    </details>
  );
}

export function DataActivity({ page, recovery: { value: points, tasks } }: { page: Page; recovery: Recovery }): VNode {
  const restore = points && lastRestore(points, page.store.all("restores").values(), Date.now());
  const source = points?.restores.find(({ name }) => name === restore?.metadata.name)?.source;
  const backups = page.backups().filter(({ status }) => Boolean(points?.claims.length) && status?.phase === "Running");
  return (
    <ActivityList state={page} all={tasks} operations={[
      ...(restore ? [<RestoreProgress key="restore" restore={restore} source={source} />] : []),
      ...backups.map((backup) => <BackupProgress key={backup.metadata.uid} backup={backup} />),
    ]} />
  );
}

function RestoreProgress({ restore, source }: { restore: Restore; source: string | undefined }): VNode {
  const { metadata: { name, creationTimestamp }, spec, status } = restore;
  const health = restoreHealth(restore);
  const current = Object.keys(STEPS).indexOf(status?.phase ?? "Pending");
  const copy = spec?.toNamespace;
  return (
    <div class="padded">
      <div class="headline">
        <span role="status"><Status health={health} /></span>
        {source && <span>from {localTimes(source)}</span>}
        {copy && <span>into namespace <a href={formatRoute({ namespace: copy })}>{copy}</a></span>}
        <code class="muted">{name}</code>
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
