/** The backup by which `stead status` counts a workload as backed up. */

import type { VNode } from "preact";

import { clock } from "../model/text.ts";
import type { Workload } from "../model/workload.ts";
import { Age } from "./common.tsx";
import { Section } from "./section.tsx";

export function LastBackup({ workload: { kind, backup, backupProblem } }: { workload: Workload }): VNode | null {
  if (backup === undefined && backupProblem === undefined) return null;
  const cause = backupProblem?.reason === "NeverBackedUp" ? "" : `: ${backupProblem?.message}`;
  return (
    <Section title="Last backup">
      {backup ? (
        <dl class="facts padded">
          <dt>Taken</dt><dd><Age at={backup.time} /> ago <span class="muted">· {clock(Date.parse(backup.time))}</span></dd>
          <dt>ID</dt><dd><code>{backup.id}</code></dd>
          <dt>Repository</dt><dd>{backup.repository}</dd>
        </dl>
      ) : <p class="placeholder">This {kind} has no complete backup{cause}.</p>}
    </Section>
  );
}
