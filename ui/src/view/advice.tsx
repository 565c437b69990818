/** An advised command, or the permission that the user lacks for it. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";

import { missingPermission } from "../data/advice.ts";
import { Command } from "./common.tsx";

export function AdvisedCommand({ line }: { line: string }): VNode | null {
  const [checked, setChecked] = useState<{ line: string; missing: string | undefined }>();
  useEffect(() => {
    let isActive = true;
    void missingPermission(line).then((missing) => isActive && setChecked({ line, missing }));
    return () => {
      isActive = false;
    };
  }, [line]);
  if (checked?.line !== line) return null;
  if (checked.missing === undefined) return <Command line={line} />;
  return <p class="forbidden">This needs the permission to {checked.missing}: ask an administrator.</p>;
}
