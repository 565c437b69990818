/** The page of one PVC. It also lists the copies of a PVC that has been deleted. */

import type { VNode } from "preact";

import type { Claim } from "../data/objects.ts";
import { restore, snapshot, snapshotsOf } from "../model/actions.ts";
import { firingAlerts } from "../model/alert.ts";
import { claimHealth, usesClaim } from "../model/volume.ts";
import { idOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import type { Route } from "../route.ts";
import { DataActivity } from "./activity.tsx";
import type { Controls } from "./card.tsx";
import { Causes } from "./causes.tsx";
import { Breadcrumbs } from "./common.tsx";
import { Files } from "./files.tsx";
import { ObjectFindings } from "./findings.tsx";
import { History } from "./history.tsx";
import { Alerts } from "./problems.tsx";
import { RecoveryView } from "./recovery.tsx";
import { Status } from "./status.tsx";
import { useRecovery } from "./use-recovery.ts";
import { ClaimMeter } from "./volumes.tsx";
import { linkTo } from "./workload-table.tsx";
import { YamlButton } from "./yaml.tsx";

const KIND = "PersistentVolumeClaim";

type Props = Controls & { name: string; route: Route; workloads: Workload[] };

export function VolumePage({ page, name, route, workloads, onAction }: Props): VNode {
  const claim = page.store.all("persistentvolumeclaims").get(name);
  const recovery = useRecovery(page, `pvc/${name}`);
  const alerts = firingAlerts(page.store.all("alerts").values(), Date.now())
    .filter(({ spec }) => spec?.subject?.kind === KIND && spec.subject.name === name);
  const causes = page.why(KIND, name);
  return (
    <>
      <div>
        <Breadcrumbs namespace={page.namespace} />
        <header class="workload-header">
          <h1>{name}</h1>
          {claim && <><Status health={claimHealth(claim)} /><Buttons page={page} claim={claim} onAction={onAction} /></>}
          <p>{claim ? [KIND, claim.spec?.storageClassName, claim.spec?.volumeName].filter(Boolean).join(" · ")
            : `pvc/${name} was not found in namespace ${page.namespace}.`}</p>
        </header>
      </div>
      <Alerts state={page} alerts={alerts} workloads={[]} isCollapsed={causes.length > 0} />
      <ObjectFindings page={page} objects={[`persistentvolumeclaim/${name}`]} />
      {claim && (
        <div class="box">
          <Causes causes={causes} />
          <dl class="facts padded">
            <dt>Size</dt><dd><ClaimMeter page={page} claim={claim} /></dd>
            {workloads.filter((each) => usesClaim(each, name)).map((each) => (
              <>
                <dt>Used by</dt>
                <dd class="headline"><a href={linkTo(each)}>{idOf(each)}</a><Status health={each.health} /></dd>
              </>
            ))}
          </dl>
        </div>
      )}
      <DataActivity page={page} recovery={recovery} />
      <RecoveryView page={page} recovery={recovery} claim={name} exists={claim !== undefined} onAction={onAction} />
      {page.session.isStead && page.permissions.has("runCommands")
        && <Files page={page} claim={name} route={route} recovery={recovery} onAction={onAction} />}
      <History page={page} kind={KIND} name={name} pods={[]} />
    </>
  );
}

/** The actions that use only the VolumeSnapshot API, and so work with any cluster and driver. */
function Buttons({ page, claim, onAction }: Pick<Controls, "onAction"> & { page: Page; claim: Claim }): VNode {
  const { namespace, permissions, store, session } = page;
  const { name } = claim.metadata;
  const snapshots = snapshotsOf(name, store.all("volumesnapshots").values());
  return (
    <div class="actions" role="group" aria-label={`Actions for ${name}`}>
      {!session.isStead && permissions.has("takeSnapshots") && page.listed.has("volumesnapshots")
        && <button type="button" onClick={() => onAction(snapshot(name, namespace, new Date()))}>Snapshot</button>}
      {permissions.has("createClaims") && snapshots.length > 0 && (
        <button type="button" onClick={() => onAction(restore(claim, snapshots, store.all("persistentvolumeclaims")))}>
          New PVC from a snapshot…
        </button>
      )}
      <YamlButton program={page.program} namespace={namespace} objects={[`pvc/${name}`]} />
    </div>
  );
}
