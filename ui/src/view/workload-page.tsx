/** The page of one workload. */

import type { VNode } from "preact";

import { urlsOf } from "../model/ingress.ts";
import { referencesOf } from "../model/references.ts";
import { connectionsOf } from "../model/service.ts";
import { workloadScope } from "../model/volume.ts";
import { idOf, type Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import type { Route } from "../route.ts";
import { DataActivity } from "./activity.tsx";
import { WorkloadHeader, WorkloadPods, type Controls } from "./card.tsx";
import { Breadcrumbs } from "./common.tsx";
import { History } from "./history.tsx";
import { LastBackup } from "./last-backup.tsx";
import { Alerts } from "./problems.tsx";
import { Risks } from "./risks.tsx";
import { Section } from "./section.tsx";
import { Services } from "./services.tsx";
import { UsageSection } from "./usage.tsx";
import { YamlButton } from "./yaml.tsx";

/** The kinds whose history can be shown after their deletion. */
const KINDS = ["StatefulSet", "Deployment", "Job", "CronJob", "Pod"];

export function WorkloadPage({ route, workloads, ...controls }: Controls & { route: Route; workloads: Workload[] }): VNode {
  const { page } = controls;
  const { namespace } = page;
  const [type, name = ""] = route.workload?.split("/") ?? [];
  const workload = workloads.find((each) => idOf(each) === route.workload);
  const kind = workload?.kind ?? KINDS.find((each) => each.toLowerCase() === type);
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
            <p>{route.workload} {kind ? "was not found" : "has no pods"} in namespace {namespace}.</p>
          </header>
        )}
      </div>
      {workload && <Details {...controls} workload={workload} range={route.range} />}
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

function Details({ workload, range, ...controls }: Controls & { workload: Workload; range: string | undefined }): VNode {
  const { page } = controls;
  const set = workload.type === "statefulset" ? workload.object : undefined;
  const owner = set || workload.type === "deployment" ? { kind: workload.kind, name: workload.name } : undefined;
  const scope = workloadScope(workload, page.store.all("persistentvolumeclaims"));
  return (
    <>
      <Alerts state={page} alerts={workload.alerts} workloads={[]} isCollapsed={page.explain(workload).length > 0} />
      {scope && <DataActivity page={page} scope={scope} onAction={controls.onAction} />}
      <Section title={set ? "Replicas" : workload.runs ? "Runs" : "Pods"}>
        <WorkloadPods {...controls} workload={workload} />
      </Section>
      {!workload.runs && (
        <>
          <div class="side-by-side">
            {page.listed.has("services") && <Services page={page} workload={workload} />}
            {(set ?? (workload.hasClaims || workload.unprotected)) && page.session.isStead
              && <LastBackup {...controls} workload={workload} scope={scope} />}
          </div>
          {page.session.isStead && <Risks key={idOf(workload)} page={page} kind={workload.kind} name={workload.name} />}
          <UsageSection title="Usage" page={page} owner={owner} pods={workload.pods} range={range} />
        </>
      )}
    </>
  );
}
