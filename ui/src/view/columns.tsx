/** A masonry layout in which items stay in their column when others grow. */

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

/** Renders as many columns as fit, each at least `minWidth` pixels wide. */
export function Columns({ minWidth, children }: { minWidth: number; children: VNode[] }): VNode {
  const element = useRef<HTMLDivElement>(null);
  const [count, setCount] = useState(1);
  useLayoutEffect(() => {
    const parent = element.current;
    if (parent === null) return undefined;
    const measure = () => setCount(Math.max(1, Math.floor(parent.clientWidth / minWidth)));
    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(parent);
    return () => observer.disconnect();
  }, [minWidth]);
  const columns = Array.from({ length: Math.min(count, Math.max(1, children.length)) }, (_, index) => index);
  return (
    <div class="columns" ref={element}>
      {columns.map((column) => <div key={column}>{children.filter((_, index) => index % columns.length === column)}</div>)}
    </div>
  );
}
