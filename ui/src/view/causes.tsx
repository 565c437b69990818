/** Why something waits, down to what can be done about it, in the words of `stead why`. */

import type { VNode } from "preact";

import type { Cause } from "../data/live.ts";
import { Command } from "./small.tsx";

interface Props {
  causes: Cause[];
  /** It does not go on by itself. */
  isTrouble?: boolean;
}

export function Causes({ causes, isTrouble }: Props): VNode | null {
  if (causes.length === 0) return null;
  return (
    <ul class={isTrouble === true ? "causes trouble" : "causes"}>
      {causes.map((cause, index) => (
        <li key={index}>
          <span class="cause">{cause.text}</span>
          {cause.words && cause.words.length > 0 && <pre class="words">{cause.words.join("\n")}</pre>}
          <Causes causes={cause.because ?? []} />
          {cause.steps?.map(({ text, command }) => (
            <div class="fix" key={text}>
              <span>{command === undefined ? text : `${text}:`}</span>
              {command !== undefined && <Command line={command} />}
            </div>
          ))}
        </li>
      ))}
    </ul>
  );
}
