/** The page of one workload. */

import type { VNode } from "preact";

import { urlsOf } from "../model/ingress.ts";
import { referencesOf } from "../model/references.ts";
import { connectionsOf } from "../model/service.ts";
import { idOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import type { Route } from "../route.ts";
import { DataActivity } from "./activity.tsx";
import { WorkloadHeader, WorkloadPods, type Controls } from "./card.tsx";
import { Breadcrumbs } from "./common.tsx";
import { WorkloadFindings } from "./findings.tsx";
import { History } from "./history.tsx";
import { LastBackup } from "./last-backup.tsx";
import { Alerts } from "./problems.tsx";
import { RecoveryView } from "./recovery.tsx";
import { Risks } from "./risks.tsx";
import { Section } from "./section.tsx";
import { Services } from "./services.tsx";
import { UsageSection } from "./usage.tsx";
import { useRecovery } from "./use-recovery.ts";
import { YamlButton } from "./yaml.tsx";

/** The kinds whose history can be shown after their deletion. */
const KINDS = ["StatefulSet", "Deployment", "Job", "CronJob", "Pod"];

export function WorkloadPage({ route, workloads, ...controls }: Controls & { route: Route; workloads: Workload[] }): VNode {
  const { page } = controls;
  const { namespace } = page;
  const [type = "", name = ""] = route.workload?.split("/") ?? [];
  const workload = workloads.find((each) => idOf(each) === route.workload);
  const kind = workload?.kind ?? KINDS.find((each) => each.toLowerCase() === type);
  // The type of a custom resource has its group.
  const isRestorable = type === "statefulset" || type === "deployment" || type.split(".").length > 2;
  const recovery = useRecovery(page, isRestorable ? `${type}/${name}` : "");
  const isDeleted = recovery.value?.isDeleted === true;
  // A custom resource is known only by its pods.
  const exists = workload !== undefined || (recovery.value !== undefined && !isDeleted);
  return (
    <>
      <div>
        <Breadcrumbs namespace={namespace} />
        {workload ? (
          <WorkloadHeader {...controls} workload={workload} title={<h1>{name}</h1>}>
            <YamlButton program={page.program} namespace={namespace} objects={relatedObjects(page, workload)} />
          </WorkloadHeader>
        ) : (
          <header class="workload-header">
            <h1>{name}</h1>
            <p>{route.workload} {isDeleted ? "was deleted" : kind ? "was not found" : "has no pods"} in namespace {namespace}.</p>
          </header>
        )}
      </div>
      {workload && (
        <>
          <Alerts state={page} alerts={workload.alerts} workloads={[]} isCollapsed={page.explain(workload).length > 0} />
          <WorkloadFindings page={page} workload={workload} />
        </>
      )}
      <DataActivity page={page} recovery={recovery} />
      {workload && (
        <Section title={type === "statefulset" ? "Replicas" : workload.runs ? "Runs" : "Pods"}>
          <WorkloadPods {...controls} workload={workload} />
        </Section>
      )}
      <RecoveryView page={page} recovery={recovery} exists={exists} onAction={controls.onAction} />
      {workload && !workload.runs && <Details page={page} workload={workload} range={route.range} />}
      {kind && <History page={page} kind={kind} name={name} pods={workload?.pods ?? []} />}
    </>
  );
}

/** Returns the workload with its Services, Ingresses, ConfigMaps and Secrets, as `TYPE/NAME`. */
function relatedObjects({ store }: Page, workload: Workload): string[] {
  const services = connectionsOf(workload, store.all("services").values(), store.all("endpointslices").values());
  const ingresses = [...store.all("ingresses").values()]
    .filter((ingress) => urlsOf(ingress).some(({ service }) => services.some(({ name }) => name === service)));
  return [
    idOf(workload), ...services.map(({ name }) => `service/${name}`),
    ...ingresses.map(({ metadata }) => `ingress/${metadata.name}`), ...referencesOf(workload.template?.spec),
  ];
}

function Details({ page, workload, range }: { page: Page; workload: Workload; range: string | undefined }): VNode {
  const { type, kind, name, pods } = workload;
  const owner = type === "statefulset" || type === "deployment" ? { kind, name } : undefined;
  return (
    <>
      <div class="side-by-side">
        {page.listed.has("services") && <Services page={page} workload={workload} />}
        <LastBackup workload={workload} />
      </div>
      {page.session.isStead && <Risks key={idOf(workload)} page={page} kind={kind} name={name} />}
      <UsageSection title="Usage" page={page} owner={owner} pods={pods} range={range} />
    </>
  );
}
