/** The state of the backups of each scope and repository. */

import type { VNode } from "preact";

import type { Cluster } from "../cluster.ts";
import { backupSeries } from "../model/backup.ts";
import { isFiltering, matches, type Filter } from "../model/filter.ts";
import { bytes, plural } from "../model/text.ts";
import { AdvisedCommand } from "./advice.tsx";
import { Age } from "./common.tsx";
import { Section, Table } from "./section.tsx";
import { Status } from "./status.tsx";

const INITIAL_ROWS = 10;

export function Backups({ cluster, filter }: { cluster: Cluster; filter: Filter }): VNode | null {
  const rows = backupSeries(cluster.all("backups"), cluster.all("backupschedules"))
    .filter(({ scope, repository, health }) => matches(filter, "Backup", health, [scope, repository]));
  if (!cluster.listed.has("backups") || (rows.length === 0 && isFiltering(filter))) return null;
  const { workloadsWithData = 0, backedUp } = cluster.status?.report ?? {};
  const note = workloadsWithData > 0 ? `${backedUp} of ${plural(workloadsWithData, "workload")} with data backed up` : "";
  return (
    <Section title="Backups" note={note}>
      {rows.length === 0 ? <NoBackups cluster={cluster} /> : (
        <Table class="labelled" items={rows} keyOf={(row) => `${row.scope} ${row.repository}`} limit={INITIAL_ROWS} columns={{
          Scope: ({ scope, health }) => <>{scope}{health.detail && <p class="detail">{health.detail}</p>}</>,
          Status: ({ health }) => <Status health={health} />,
          "Last complete": ({ lastComplete: last }) => (last
            ? <span><Age at={last.completionTime ?? undefined} /> ago <span class="muted">· {bytes(last.size ?? 0)}</span></span>
            : "never"),
          Schedule: ({ schedules }) => schedules.join("; ") || "none",
          Repository: ({ repository }) => repository || "default",
        }} />
      )}
    </Section>
  );
}

function NoBackups({ cluster: { onlyNamespace, program } }: { cluster: Cluster }): VNode {
  if (onlyNamespace !== undefined) return <p class="placeholder">Namespace {onlyNamespace} has no backups of its own.</p>;
  return (
    <div class="padded">
      <p class="muted">No backups are scheduled. To back up every hour to a directory or an S3 bucket:</p>
      <AdvisedCommand line={`${program} protect --backup-to /mnt/backups`} />
    </div>
  );
}
