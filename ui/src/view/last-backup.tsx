/** A workload's last backup, and the links to all copies of its volumes. */

import type { VNode } from "preact";

import { restoreBackup } from "../model/data-actions.ts";
import { clock } from "../model/text.ts";
import type { Scope } from "../model/volume.ts";
import type { Workload } from "../model/workload.ts";
import { volumeLink } from "../route.ts";
import type { WorkloadProps } from "./card.tsx";
import { Age } from "./common.tsx";
import { Section } from "./section.tsx";

function describeAbsence({ kind, backupProblem }: Workload): string {
  if (backupProblem === undefined) return "The server has not reported on its backups.";
  const cause = backupProblem.reason === "NeverBackedUp" ? "" : `: ${backupProblem.message}`;
  return `This ${kind} has no complete backup${cause}.`;
}

export function LastBackup({ page, workload, scope, onAction }: WorkloadProps & { scope?: Scope }): VNode {
  const { backup, unprotected } = workload;
  const copy = backup && { name: backup.id, location: backup.repository, time: Date.parse(backup.time) };
  const button = copy && scope && page.permissions.has("restoreBackups")
    && <button type="button" onClick={() => onAction(restoreBackup(scope, copy))}>Restore…</button>;
  const claim = scope?.claims[0];
  return (
    <Section title="Last backup" tools={button}>
      {backup ? (
        <dl class="facts padded">
          <dt>Taken</dt><dd><Age at={backup.time} /> ago <span class="muted">· {clock(Date.parse(backup.time))}</span></dd>
          <dt>ID</dt><dd><code>{backup.id}</code></dd>
          <dt>Repository</dt><dd>{backup.repository}</dd>
        </dl>
      ) : <p class="placeholder">{describeAbsence(workload)}</p>}
      {unprotected && <p class="card-note">The last backup skipped data that is {unprotected}</p>}
      {claim && <p class="card-note"><a href={volumeLink(page.namespace, claim)}>All backups and snapshots</a></p>}
    </Section>
  );
}
