/** The page of one PVC. It also lists the copies of a PVC that has been deleted. */

import type { VNode } from "preact";

import { messageOf } from "../data/server.ts";
import { fetchCopies, fetchRepositories } from "../data/volumes.ts";
import { restore, snapshot, snapshotsOf } from "../model/actions.ts";
import { firingAlerts } from "../model/alert.ts";
import { backUp, restoreCopy, takeSnapshot } from "../model/data-actions.ts";
import { claimHealth, claimScope, copiesOf, usesClaim, type Scope, type VolumeCopy } from "../model/volume.ts";
import { idOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { DataActivity } from "./activity.tsx";
import type { Controls } from "./card.tsx";
import { Causes } from "./causes.tsx";
import { Breadcrumbs } from "./common.tsx";
import { Copies } from "./copies.tsx";
import { Files } from "./files.tsx";
import { History } from "./history.tsx";
import { useDebounced, usePoll } from "./hooks.ts";
import { Alerts } from "./problems.tsx";
import { Status } from "./status.tsx";
import { ClaimMeter } from "./volumes.tsx";
import { linkTo } from "./workload-table.tsx";
import { YamlButton } from "./yaml.tsx";

const KIND = "PersistentVolumeClaim";
/** A listing reads every repository, so it is mostly repeated because an operation has ended. */
const POLL_INTERVAL = 60_000;

type Props = Controls & { name: string; workloads: Workload[] };

export function VolumePage(props: Props): VNode {
  const { page, name, workloads, onAction } = props;
  const claims = page.store.all("persistentvolumeclaims");
  const claim = claims.get(name);
  const scope = claimScope(page.namespace, name, workloads, claims);
  const listing = useCopies(page, name);
  const alerts = firingAlerts(page.store.all("alerts").values(), Date.now())
    .filter(({ spec }) => spec?.subject?.kind === KIND && spec.subject.name === name);
  const actionOf = (copy: VolumeCopy) => {
    if (page.session.isStead && page.permissions.has("restoreBackups")) return restoreCopy(scope, name, copy);
    return claim && copy.snapshot && page.permissions.has("createClaims") ? restore(claim, [copy.snapshot], claims) : undefined;
  };
  const causes = page.why(KIND, name);
  return (
    <>
      <div>
        <Breadcrumbs namespace={page.namespace} />
        <header class="workload-header">
          <h1>{name}</h1>
          {claim && <><Status health={claimHealth(claim)} /><Buttons {...props} scope={scope} copies={listing.copies} /></>}
          <p>{claim ? [KIND, claim.spec?.storageClassName, claim.spec?.volumeName].filter(Boolean).join(" · ")
            : `pvc/${name} was not found in namespace ${page.namespace}.`}</p>
        </header>
      </div>
      <Alerts state={page} alerts={alerts} workloads={[]} isCollapsed={causes.length > 0} />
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
      <DataActivity page={page} scope={scope} onAction={onAction} />
      <Copies page={page} claim={name} {...listing} actionOf={actionOf} onAction={onAction} />
      {page.session.isStead && page.permissions.has("runCommands")
        && <Files key={name} page={page} claim={name} copies={listing.copies} onAction={onAction} />}
      <History page={page} kind={KIND} name={name} pods={[]} />
    </>
  );
}

function useCopies(page: Page, name: string): { copies: VolumeCopy[]; warnings: string[]; isLoading: boolean } {
  const { store, namespace, session } = page;
  const snapshots = snapshotsOf(name, store.all("volumesnapshots").values());
  const restores = [...store.all("restores").values()].filter(({ spec }) => !spec?.dryRun);
  const ended = [...page.backups(), ...restores].filter(({ status }) => /Completed|Partial|Failed/.test(status?.phase ?? ""));
  const claim = store.all("persistentvolumeclaims").get(name);
  const key = [claim?.status?.phase, ...[...snapshots, ...ended].map(({ metadata }) => metadata.uid)].join();
  const { value, error } = usePoll(useDebounced(key), POLL_INTERVAL, async () =>
    (session.isStead ? fetchCopies(namespace, name) : { items: [], unreadable: [] }));
  return {
    copies: copiesOf(value?.items ?? [], snapshots, restores, Date.now()), isLoading: !value && !error,
    warnings: error ? [`The copies cannot be listed: ${messageOf(error)}`]
      : value?.unreadable.map((location) => `${location} cannot be read, and may have newer copies.`) ?? [],
  };
}

function Buttons({ page, name, scope, copies, onAction }: Props & { scope: Scope; copies: VolumeCopy[] }): VNode {
  const { namespace, permissions, session: { isStead } } = page;
  const openBackup = async () => {
    // The repository of the newest backup is the default. Namespace users cannot list the others.
    const used = copies.filter(({ role }) => role === "backup").map(({ location }) => location);
    onAction(backUp(namespace, [...used, ...await fetchRepositories(namespace).catch(() => [])]));
  };
  const openSnapshot = () => onAction(isStead ? takeSnapshot(scope, name) : snapshot(name, namespace, new Date()));
  return (
    <div class="actions" role="group" aria-label={`Actions for ${name}`}>
      {isStead && permissions.has("createBackups")
        && <button type="button" onClick={() => void openBackup()}>Back up now</button>}
      {permissions.has("takeSnapshots") && page.listed.has("volumesnapshots")
        && <button type="button" onClick={openSnapshot}>Snapshot</button>}
      <YamlButton program={page.program} namespace={namespace} objects={[`pvc/${name}`]} />
    </div>
  );
}
