/** The building blocks of views: sections, tables and lists that grow on request. */

import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";

import { withCode } from "./common.tsx";
import { StatusIcon } from "./status.tsx";

interface SectionProps {
  title: string;
  note?: string;
  /** The controls beside the title. */
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function Section({ title, note, tools, children }: SectionProps): VNode {
  return (
    <section class="section" aria-label={title}>
      <header><h2>{title} {note !== undefined && <span>{note}</span>}</h2>{tools}</header>
      <div class="box">{children}</div>
    </section>
  );
}

/** The number of items that "Show more" adds. */
const PAGE_SIZE = 200;

/** Returns the first items, and a button that shows more. */
export function useLimit<T>(items: T[], initial: number): [T[], VNode | null] {
  const [limit, setLimit] = useState(initial);
  const more = Math.min(PAGE_SIZE, items.length - limit);
  const button = <button type="button" class="show-more" onClick={() => setLimit(limit + PAGE_SIZE)}>Show {more} more</button>;
  return [items.slice(0, limit), more > 0 ? button : null];
}

interface TableProps<T> {
  items: T[];
  keyOf: (item: T) => string;
  /** The cell of each column, by heading. The first column names the row. */
  columns: Record<string, (item: T) => ComponentChildren>;
  limit: number;
  class?: string;
}

export function Table<T>({ items, keyOf, columns, limit, class: name }: TableProps<T>): VNode {
  const [shown, more] = useLimit(items, limit);
  const cells = Object.entries(columns);
  return (
    <>
      <table class={name}>
        <thead><tr>{cells.map(([heading]) => <th key={heading} scope="col" data-column={heading}>{heading}</th>)}</tr></thead>
        <tbody>
          {shown.map((item) => (
            <tr key={keyOf(item)}>
              {cells.map(([heading, cell], index) => (index === 0
                ? <th key={heading} scope="row">{cell(item)}</th>
                : <td key={heading} data-column={heading}>{cell(item)}</td>))}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </>
  );
}

interface ChoiceProps {
  label: string;
  /** The label of each value. */
  options: Record<string, string>;
  value: string;
  onChange: (value: string) => void;
}

/** A row of buttons, of which one is selected. */
export function Choice({ label, options, value, onChange }: ChoiceProps): VNode {
  return (
    <div class="choice" role="group" aria-label={label}>
      {Object.entries(options).map(([option, text]) => (
        <button key={option} type="button" aria-pressed={option === value} onClick={() => onChange(option)}>{text}</button>
      ))}
    </div>
  );
}

/** The reasons for which a section may be incomplete. */
export function Warnings({ texts }: { texts: string[] }): VNode {
  return (
    <>
      {texts.map((text) => (
        <p key={text} class="placeholder" role="alert"><StatusIcon state="warning" /><span>{withCode(text)}</span></p>
      ))}
    </>
  );
}
