/**
 * A terminal that uses Kubernetes' remote command protocol over a WebSocket: the first byte of each message is the
 * channel. It is bundled separately, because most sessions never open a terminal.
 */

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";

import { AdoptedStyle } from "./adopted-style.ts";

const PROTOCOL = "v5.channel.k8s.io";
const [STDIN, STDOUT, STDERR, ERROR, RESIZE] = [0, 1, 2, 3, 4];

/** Opens a terminal in `parent`; `ended` receives the exit message. Returns a function that closes the terminal. */
export function openTerminal(parent: HTMLElement, path: string, ended: (why: string) => void): () => void {
  AdoptedStyle.define();
  const style = getComputedStyle(parent);
  const terminal = new Terminal({
    cursorBlink: !matchMedia("(prefers-reduced-motion: reduce)").matches, fontSize: 13, scrollback: 5000,
    fontFamily: style.getPropertyValue("--mono"), screenReaderMode: true,
    theme: { background: "#12161f", foreground: "#dfe5ee", cursor: "#ffc94d" },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(parent);
  const socket = new WebSocket(new URL(path, location.href.replace(/^http/, "ws")), PROTOCOL);
  socket.binaryType = "arraybuffer";
  const send = (channel: number, text: string) => {
    if (socket.readyState !== WebSocket.OPEN) return;
    const bytes = new TextEncoder().encode(text);
    const message = new Uint8Array(bytes.length + 1);
    message[0] = channel;
    message.set(bytes, 1);
    socket.send(message);
  };
  const size = () => send(RESIZE ?? 4, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  let reason = "The connection was closed.";
  socket.onopen = () => {
    fit.fit();
    size();
    terminal.focus();
  };
  socket.onmessage = (event: MessageEvent<ArrayBuffer>) => {
    const message = new Uint8Array(event.data);
    const rest = message.subarray(1);
    if (message[0] === STDOUT || message[0] === STDERR) terminal.write(rest);
    if (message[0] === ERROR) reason = exitMessage(new TextDecoder().decode(rest));
  };
  socket.onclose = () => ended(reason);
  terminal.onData((text) => send(STDIN ?? 0, text));
  terminal.onResize(size);
  const observer = new ResizeObserver(() => {
    // A hidden terminal has no size.
    if (parent.checkVisibility()) fit.fit();
  });
  observer.observe(parent);
  return () => {
    socket.onclose = null;
    observer.disconnect();
    socket.close();
    terminal.dispose();
  };
}

function exitMessage(text: string): string {
  try {
    const status = JSON.parse(text) as { status?: string; message?: string };
    return status.status === "Success" ? "The shell exited." : (status.message ?? text);
  } catch {
    return text;
  }
}
