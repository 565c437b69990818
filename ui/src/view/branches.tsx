/** The branches that `stead status` lists. */

import type { VNode } from "preact";

import type { Branch } from "../data/status.ts";
import { Age } from "./common.tsx";
import { Section, Table } from "./section.tsx";
import { Status } from "./status.tsx";

const INITIAL_ROWS = 10;
const STATES: Record<string, "ready" | "failed" | undefined> = { Ready: "ready", Failed: "failed" };

export function Branches({ items }: { items: Branch[] }): VNode | null {
  if (items.length === 0) return null;
  return (
    <Section title="Branches">
      <Table class="labelled" items={items} keyOf={({ name, source }) => `${name} ${source}`} limit={INITIAL_ROWS}
        columns={{
          Name: ({ name, phase, description }) => <>{name}{phase !== "Ready" && <p class="detail">It {description}</p>}</>,
          Status: ({ phase }) => <Status health={{ state: STATES[phase] ?? "starting", label: phase }} />,
          Source: ({ source }) => source,
          Age: ({ created }) => <Age at={created ?? undefined} />,
          "Last refresh": ({ refreshed }) => (refreshed === null ? "never" : <><Age at={refreshed} /> ago</>),
        }} />
    </Section>
  );
}
