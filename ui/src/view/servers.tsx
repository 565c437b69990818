/** Lists the control plane servers, with the leader and the fault tolerance. */

import type { VNode } from "preact";

import type { Servers } from "../data/watch.ts";
import { Section } from "./section.tsx";
import { StatusIcon } from "./status.tsx";

export function ServerList({ servers }: { servers: Servers }): VNode {
  return (
    <Section title="Servers" note={servers.message}>
      <ul class="servers padded">
        {Object.entries(servers.ready).map(([name, isReady]) => {
          const failure = isReady ? servers.behind?.includes(name) && "etcd is lagging" : "unreachable";
          return (
            <li key={name} data-server={name}>
              <StatusIcon state={failure ? "failed" : "ready"} /> {name}
              <span class="muted">{[name === servers.leader && "leader", failure].filter(Boolean).join(", ")}</span>
            </li>
          );
        })}
      </ul>
    </Section>
  );
}
