/** Lists the control plane servers, with the leader and the fault tolerance. */

import type { VNode } from "preact";

import type { Servers } from "../data/watch.ts";
import { StatusIcon } from "./common.tsx";

export function ServerList({ servers }: { servers: Servers }): VNode {
  return (
    <section class="servers" aria-label="Servers">
      <h2 class="kind">Servers <span>{servers.message}</span></h2>
      <ul>
        {Object.entries(servers.ready).map(([name, isReady]) => {
          const failure = isReady ? servers.behind?.includes(name) && "etcd is lagging" : "unreachable";
          return (
            <li key={name} data-server={name}>
              <StatusIcon state={failure ? "failed" : "ready"} /> {name}
              <span>{[name === servers.leader && "leader", failure].filter(Boolean).join(", ")}</span>
            </li>
          );
        })}
      </ul>
    </section>
  );
}
