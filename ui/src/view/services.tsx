/** A workload's Services, and how to connect to them. */

import type { VNode } from "preact";

import { groupBy } from "../data/objects.ts";
import { urlsOf } from "../model/ingress.ts";
import { connectionsOf } from "../model/service.ts";
import { commandLine, listed } from "../model/text.ts";
import type { Workload } from "../model/workload.ts";
import type { Page } from "../page.ts";
import { AdvisedCommand } from "./advice.tsx";
import { Copy } from "./common.tsx";
import { Url } from "./ingresses.tsx";
import { Section } from "./section.tsx";
import { Status } from "./status.tsx";

export function Services({ page, workload }: { page: Page; workload: Workload }): VNode {
  const connections = connectionsOf(workload, page.store.all("services").values(), page.store.all("endpointslices").values());
  const urls = groupBy([...page.store.all("ingresses").values()].flatMap(urlsOf), ({ service }) => service);
  return (
    <Section title="Services">
      {connections.length === 0 && <p class="placeholder">No Service selects these pods.</p>}
      {connections.map(({ name, type, targets, internal, external, nodePorts, portForward }) => (
        <div key={name} class="padded" data-service={name}>
          <div class="headline">
            <h3>{name}</h3>
            <span class="tag">{type}</span>
            {targets.length > 0 ? <span class="muted">to {listed(targets)}</span>
              : page.listed.has("endpointslices") && <Status health={{ state: "warning", label: "No ready pods" }} />}
          </div>
          <dl class="facts">
            {urls.has(name) && (
              <><dt>From a browser</dt><dd class="headline">{urls.get(name)?.map((each) => <Url {...each} />)}</dd></>
            )}
            <Addresses label="From a pod" addresses={internal} />
            <Addresses label="From the network" addresses={[...external, ...nodePorts.map((port) => `NODE-ADDRESS:${port}`)]} />
            {portForward && (
              <><dt>From your machine</dt><dd><AdvisedCommand line={`${page.program} ${commandLine(portForward)}`} /></dd></>
            )}
          </dl>
        </div>
      ))}
    </Section>
  );
}

function Addresses({ label, addresses }: { label: string; addresses: string[] }): VNode | null {
  if (addresses.length === 0) return null;
  return (
    <>
      <dt>{label}</dt>
      <dd>{addresses.map((address) => <Copy key={address} text={address} what="the address"><code>{address}</code></Copy>)}</dd>
    </>
  );
}
