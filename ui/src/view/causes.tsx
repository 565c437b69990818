/** Renders the causes and fixes from `stead why`. */

import type { VNode } from "preact";

import type { Cause } from "../data/watch.ts";
import type { State } from "../model/pod.ts";
import { AdvisedCommand } from "./advice.tsx";

interface Props {
  causes: Cause[];
  /** The state of the explained object, which selects the colour. */
  state?: State;
}

export function Causes({ causes, state }: Props): VNode | null {
  if (causes.length === 0) return null;
  return (
    <ul class={`causes ${state ?? ""}`}>
      {causes.map((cause, index) => (
        <li key={index}>
          <span class="cause">{cause.text}</span>
          {cause.words && cause.words.length > 0 && <pre class="words">{cause.words.join("\n")}</pre>}
          <Causes causes={cause.because ?? []} />
          {cause.steps?.map(({ text, command }) => (
            <div class="fix" key={text}>
              <span>{command === undefined ? text : `${text}:`}</span>
              {command !== undefined && <AdvisedCommand line={command} />}
            </div>
          ))}
        </li>
      ))}
    </ul>
  );
}
