/** The search field and the filters. Their values are part of the route. */

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

import type { Filter } from "../model/filter.ts";
import type { Workload } from "../model/workload.ts";
import { setOptions } from "../route.ts";
import { Choice } from "./section.tsx";

const STATUSES = { "": "All", problems: "Problems", healthy: "Healthy" };

interface Props {
  filter: Filter;
  workloads: Workload[];
  children?: ComponentChildren;
}

export function FilterBar({ filter: { q = "", status = "", kind = "" }, workloads, children }: Props): VNode {
  const search = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    const focus = (event: KeyboardEvent) => {
      if (event.key !== "/" || (event.target as Element).closest("input, textarea, select, dialog")) return;
      event.preventDefault();
      search.current?.focus();
    };
    document.addEventListener("keydown", focus);
    return () => document.removeEventListener("keydown", focus);
  }, []);
  const kinds = [...new Set(["", kind, ...workloads.map((workload) => workload.kind)])].sort();
  return (
    <div class="filter-bar" role="search">
      <input type="search" ref={search} value={q} placeholder="Search names, labels, images, nodes" aria-label="Search"
        aria-keyshortcuts="/" spellcheck={false} onInput={(event) => setOptions({ q: event.currentTarget.value })} />
      <Choice label="Status" options={STATUSES} value={status} onChange={(value) => setOptions({ status: value })} />
      <select aria-label="Kind" value={kind} onChange={(event) => setOptions({ kind: event.currentTarget.value })}>
        {kinds.map((each) => <option key={each} value={each}>{each || "All kinds"}</option>)}
      </select>
      {children}
    </div>
  );
}

export function NoMatches(): VNode {
  return (
    <p class="placeholder">
      No workloads match.
      <button type="button" onClick={() => setOptions({ q: "", status: "", kind: "" })}>Clear filters</button>
    </p>
  );
}
