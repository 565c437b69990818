/** Shared components and hooks. */

import { Component, type ComponentChildren, type ComponentType, type VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { age } from "../model/text.ts";
import { formatRoute } from "../route.ts";

/** Wraps a component so that it renders only when its props change. */
export function memo<P extends object>(Inner: ComponentType<P>): ComponentType<P> {
  return class Memo extends Component<P> {
    override shouldComponentUpdate(next: Readonly<P>): boolean {
      const now = this.props as Record<string, unknown>;
      return Object.entries(next).some(([key, value]) => now[key] !== value);
    }

    override render(): VNode {
      return <Inner {...(this.props)} />;
    }
  };
}

const clocks = new Set<() => void>();
window.setInterval(() => {
  if (!document.hidden) for (const tick of clocks) tick();
}, 1000);

/** Shows the time since `at`. Ticks every second, and updates the DOM only when the text changes. */
export function Age({ at }: { at: string | undefined }): VNode | null {
  const element = useRef<HTMLTimeElement>(null);
  useLayoutEffect(() => {
    const tick = () => {
      const [node, text] = [element.current, age(at, Date.now())];
      if (node && node.textContent !== text) node.textContent = text;
    };
    tick();
    clocks.add(tick);
    return () => void clocks.delete(tick);
  }, [at]);
  if (at === undefined) return null;
  return <time class="age" ref={element} dateTime={at} title={new Date(at).toLocaleString()} />;
}

const ICONS = {
  copy: "M5 5V2h9v9h-3M2 5h9v9H2z",
  done: "M2.5 8.5l3.5 3.5 7.5-8",
};

function Icon({ of }: { of: keyof typeof ICONS }): VNode {
  return <svg class="sign" viewBox="0 0 16 16" width="13" height="13" aria-hidden="true"><path d={ICONS[of]} /></svg>;
}

interface CopyProps {
  text: string;
  /** Describes the copied text in the button's accessible name. */
  what: string;
  children?: ComponentChildren;
}

/** A button that copies text to the clipboard and briefly confirms it. */
export function Copy({ text, what, children }: CopyProps): VNode {
  const [copied, setCopied] = useState(false);
  useEffect(() => {
    if (!copied) return undefined;
    const timer = window.setTimeout(() => setCopied(false), 1500);
    return () => window.clearTimeout(timer);
  }, [copied]);
  const copy = () => {
    // The clipboard is unavailable over plain HTTP, except on localhost.
    if (isSecureContext) navigator.clipboard.writeText(text).then(() => setCopied(true), () => undefined);
    else window.prompt(`Copy ${what}:`, text);
  };
  return (
    <button type="button" class={`copy${copied ? " copied" : ""}`} onClick={copy} title={`Copy ${what}: ${text}`}
      aria-label={copied ? `Copied ${what}` : `Copy ${what} ${text}`}>
      <Icon of={copied ? "done" : "copy"} />
      {children !== undefined && <span class="copy-text">{children}</span>}
    </button>
  );
}

/** A command line with a copy button. */
export function Command({ line }: { line: string }): VNode {
  return (
    <div class="command">
      <code>{line}</code>
      <Copy text={line} what="the command" />
    </div>
  );
}

/** Renders the backquoted parts of a text as code. */
export function withCode(text: string): ComponentChildren {
  return text.split("`").map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));
}

export function Breadcrumbs({ namespace }: { namespace?: string }): VNode {
  return (
    <nav class="breadcrumbs" aria-label="Breadcrumbs">
      <a href="#/">Overview</a>{namespace && <> / <a href={formatRoute({ namespace })}>{namespace}</a></>}
    </nav>
  );
}

/** Tracks whether an element is in or near the viewport. */
export function useVisible(): [{ current: HTMLElement | null }, boolean] {
  const element = useRef<HTMLElement | null>(null);
  const [visible, setVisible] = useState(false);
  useEffect(() => {
    if (element.current === null) return undefined;
    const observer = new IntersectionObserver((entries) => {
      setVisible(entries.some((entry) => entry.isIntersecting));
    }, { rootMargin: "300px" });
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return [element, visible];
}
