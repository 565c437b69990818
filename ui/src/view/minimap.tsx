/** An overview of all replicas of a large StatefulSet. It uses one canvas, to stay fast with thousands of replicas. */

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";

import { count, type Replica } from "../model/stateful-set.ts";

const GAP = 3;
/** Cell sizes in pixels. Cells are smaller above `many` replicas. */
const SIZES = { many: 300, usual: 12, small: 8 };

export function Minimap({ descending, onPick }: { descending: Replica[]; onPick: (index: number) => void }): VNode {
  const canvas = useRef<HTMLCanvasElement>(null);
  const painter = useRef<Painter | undefined>(undefined);
  useEffect(() => {
    if (canvas.current === null) return undefined;
    const instance = new Painter(canvas.current);
    painter.current = instance;
    return () => instance.end();
  }, []);
  useEffect(() => painter.current?.show(descending), [descending]);
  const pick = (event: MouseEvent) => {
    const index = painter.current?.indexAt(event.offsetX, event.offsetY) ?? descending.length;
    if (index < descending.length) onPick(index);
  };
  const states = [...count(descending.map((replica) => replica.display.state))].map(([state, many]) => `${many} ${state}`);
  return (
    <div class="minimap">
      <canvas ref={canvas} onClick={pick} role="img" aria-label={`Replicas: ${states.join(", ")}`} />
    </div>
  );
}

/** Paints one cell per replica, highest ordinal first. Reads the DOM only after a resize or theme change. */
class Painter {
  private columns = 1;
  private cell = SIZES.usual;
  private width = 0;
  private descending: Replica[] = [];
  private readonly colours = new Map<string, string>();
  private readonly scheme = matchMedia("(prefers-color-scheme: dark)");
  private readonly observer = new ResizeObserver(([entry]) => {
    this.width = Math.floor(entry?.contentRect.width ?? 0);
    this.paint();
  });
  private readonly canvas: HTMLCanvasElement;

  constructor(canvas: HTMLCanvasElement) {
    this.canvas = canvas;
    if (canvas.parentElement) this.observer.observe(canvas.parentElement);
    this.scheme.addEventListener("change", this.recolour);
  }

  end(): void {
    this.observer.disconnect();
    this.scheme.removeEventListener("change", this.recolour);
  }

  /** Returns the index of the cell at a canvas position. */
  indexAt(x: number, y: number): number {
    const step = this.cell + GAP;
    return Math.floor(y / step) * this.columns + Math.min(this.columns - 1, Math.floor(x / step));
  }

  show(descending: Replica[]): void {
    this.descending = descending;
    this.paint();
  }

  private readonly recolour = () => {
    this.colours.clear();
    this.paint();
  };

  private colour(name: string): string {
    const known = this.colours.get(name) ?? getComputedStyle(this.canvas).getPropertyValue(name);
    this.colours.set(name, known);
    return known;
  }

  private paint(): void {
    const { canvas, width, descending } = this;
    const context = canvas.getContext("2d");
    if (context === null || width === 0) return;
    this.cell = descending.length > SIZES.many ? SIZES.small : SIZES.usual;
    const [cell, step] = [this.cell, this.cell + GAP];
    this.columns = Math.max(1, Math.floor((width + GAP) / step));
    const height = Math.ceil(descending.length / this.columns) * step;
    const scale = window.devicePixelRatio || 1;
    const [wide, high] = [Math.round(width * scale), Math.round(height * scale)];
    if (canvas.width !== wide || canvas.height !== high) {
      [canvas.width, canvas.height] = [wide, high];
      [canvas.style.width, canvas.style.height] = [`${width}px`, `${height}px`];
    }
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.clearRect(0, 0, width, height);
    descending.forEach((replica, index) => {
      const [x, y] = [(index % this.columns) * step, Math.floor(index / this.columns) * step];
      const { state } = replica.display;
      // A ready replica is filled, a failed one is crossed, and an outdated one has half the height.
      const high = replica.pod === undefined || replica.isUpdated ? cell : cell / 2;
      context.fillStyle = context.strokeStyle = this.colour(`--status-${state}`);
      context.lineWidth = state === "failed" ? 2 : 1;
      if (state === "ready") context.fillRect(x, y, cell, high);
      else if (state === "failed") context.stroke(new Path2D(`M${x} ${y}l${cell} ${cell}m0 ${-cell}l${-cell} ${cell}`));
      else context.strokeRect(x + 0.5, y + 0.5, cell - 1, high - 1);
    });
  }
}
