/** A workload's last backup, and the dialog that restores a StatefulSet. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";

import type { Restore, StatefulSet } from "../data/objects.ts";
import { createRestore, deleteRestore } from "../data/restores.ts";
import { messageOf } from "../data/server.ts";
import type { Action } from "../model/actions.ts";
import { lastRestore, restoreHealth, restorePlan, restoreRequest, type LastBackup } from "../model/backup.ts";
import type { Page } from "../page.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { Age, Command, clock } from "./common.tsx";
import { Section } from "./section.tsx";
import { Status } from "./status.tsx";

interface Props {
  page: Page;
  /** The workload, if it is a StatefulSet. */
  set?: StatefulSet;
  backup?: LastBackup;
}

export function BackupSection({ page, set, backup }: Props): VNode {
  // The dialog keeps the backup that it was opened with, even if a newer one completes.
  const [chosen, choose] = useState<LastBackup>();
  const restore = set && lastRestore(set.metadata.name, page.store.all("restores").values());
  const isRestoring = restore !== undefined && restoreHealth(restore).state === "starting";
  const mayRestore = set && backup && page.permissions.has("restoreBackups") && page.listed.has("restores");
  const button = mayRestore && <button type="button" disabled={isRestoring} onClick={() => choose(backup)}>Restore…</button>;
  return (
    <Section title="Last backup" tools={button}>
      {backup ? (
        <dl class="facts padded">
          <dt>Taken</dt><dd><Age at={backup.time} /> ago <span class="muted">· {clock(Date.parse(backup.time))}</span></dd>
          <dt>ID</dt><dd><code>{backup.id}</code></dd>
          <dt>Repository</dt><dd>{backup.repository}</dd>
        </dl>
      ) : <p class="placeholder">This StatefulSet has no complete backup.</p>}
      {restore && <RestoreProgress page={page} restore={restore} />}
      {set && chosen && <RestoreDialog page={page} set={set} backup={chosen} onDone={() => choose(undefined)} />}
    </Section>
  );
}

function RestoreProgress({ page, restore }: { page: Page; restore: Restore }): VNode {
  const { metadata, status } = restore;
  const health = restoreHealth(restore);
  return (
    <div class="padded">
      <div class="headline">
        <span role="status"><Status health={health} /></span>
        <code>{status?.backup}</code>
        <span class="when"><Age at={metadata.creationTimestamp} /> ago</span>
      </div>
      <p class="detail">{health.state === "ready" ? "To undo the restore within a day:" : health.detail}</p>
      {health.state === "ready" && (
        <Command line={`${page.program} backup restore --undo ${metadata.name} -n ${page.namespace}`} />
      )}
    </div>
  );
}

/** Shows the result of a dry run, and creates the Restore after confirmation. */
function RestoreDialog({ page, set, backup, onDone }: Required<Props> & { onDone: () => void }): VNode {
  const { spec, args } = restoreRequest(set, backup);
  const { plan, failure } = useDryRun(page, spec);
  const action: Action = {
    title: `Restore ${set.metadata.name} from backup ${backup.id}`, verb: "Restore", fields: [], args: () => args,
    notes: () => plan ?? (failure === undefined ? ["Checking the backup…"] : []),
    dataLoss: () => plan && `Stop the pods and discard the changes since ${clock(Date.parse(backup.time))}. `
      + "The current data stays in the trash for a day.",
  };
  return (
    <ActionDialog action={action} program={page.program} onDone={onDone} isDisabled={plan === undefined} error={failure}
      execute={() => createRestore(page.namespace, spec)} />
  );
}

/** Creates a Restore that changes nothing, and deletes it when the dialog closes. */
function useDryRun({ namespace, store }: Page, spec: Restore["spec"]): { plan?: string[]; failure?: string } {
  const [{ name = "", failure }, setResult] = useState<{ name?: string; failure?: string }>({});
  useEffect(() => {
    const created = createRestore(namespace, { ...spec, dryRun: true });
    created.then(({ metadata }) => setResult({ name: metadata.name }), (error) => setResult({ failure: messageOf(error) }));
    // The object records no change, so it does not matter if it remains.
    return () => void created.then(deleteRestore).catch(() => undefined);
  }, []);
  const restore = store.all("restores").get(name);
  if (restore?.status?.phase === "Completed") return { plan: restorePlan(restore) };
  return { failure: restore?.status?.message ?? failure };
}
