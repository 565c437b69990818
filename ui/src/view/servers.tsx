/** The machines that have the API, where there are several: which one leads, and whether one can be lost. */

import type { VNode } from "preact";

import type { Servers } from "../data/live.ts";
import { Pane } from "./small.tsx";

export function ServerList({ servers }: { servers: Servers }): VNode {
  return (
    <section class="servers" aria-label="Servers">
      <h2 class="kind">Servers <span>{servers.message}</span></h2>
      <ul>
        {Object.entries(servers.ready).map(([name, isReady]) => {
          const trouble = isReady ? servers.behind?.includes(name) && "its etcd is behind" : "silent";
          return (
            <li key={name} data-server={name}>
              <Pane state={trouble ? "failed" : "ready"} /> {name}
              <span>{[name === servers.leader && "leads", trouble].filter(Boolean).join(", ")}</span>
            </li>
          );
        })}
      </ul>
    </section>
  );
}
