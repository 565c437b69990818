/** The HTTP and WebSocket client for the `stead ui` server. */

export interface Session {
  context: string;
  server: string;
  namespace: string;
  /** Whether `stead ui` was started with `--namespace`. */
  isNamespaceExplicit: boolean;
  user: string;
  serverVersion: string;
  isStead: boolean;
  /** The command prefix that selects this cluster, such as `stead --kubeconfig FILE`. */
  command?: string;
}

/** An HTTP error response, with the server's message. */
export class HttpError extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

/** Returns whether a retry would fail in the same way, as for a forbidden or unsupported request. */
export function isPermanent(error: unknown): boolean {
  return error instanceof HttpError && error.code !== 429 && (error.code < 500 || error.code === 501);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Calls `fetch`, and throws an `HttpError` for an unsuccessful response. */
export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  const response = await fetch(path, { credentials: "same-origin", ...init }).catch((error: unknown) => {
    if (init.signal?.aborted) throw error;
    // Chromium aborts requests when the host's IP addresses change, which happens when a pod starts or stops.
    throw new Error("the connection to stead ui was interrupted: check whether the action completed before retrying");
  });
  if (!response.ok) throw new HttpError(response.status, await errorMessage(response));
  return response;
}

async function errorMessage(response: Response): Promise<string> {
  const text = (await response.text()).trim();
  try {
    const status = JSON.parse(text) as { message?: unknown };
    if (typeof status.message === "string" && status.message !== "") return status.message;
  } catch {
    // The body is not JSON, so use it as the message.
  }
  return text === "" ? `the server responded with status ${response.status}` : text;
}

export async function requestJson<T>(path: string, init?: RequestInit): Promise<T> {
  return (await request(path, init)).json() as Promise<T>;
}

export function post(body: unknown, signal?: AbortSignal): RequestInit {
  const headers = { "content-type": "application/json" };
  return { method: "POST", headers, body: JSON.stringify(body), ...(signal && { signal }) };
}

export interface CommandResult {
  exitCode: number;
  stdout: string;
  stderr: string;
}

/** Runs a stead subcommand on the server, whatever its exit code. */
export function runUnchecked(args: string[], stdin?: string): Promise<CommandResult> {
  return requestJson("/stead/run", post({ arguments: args, stdin }));
}

/** Runs a stead subcommand on the server. Throws its message if it fails. */
export async function run(args: string[], stdin?: string): Promise<CommandResult> {
  const result = await runUnchecked(args, stdin);
  const { exitCode, stdout, stderr } = result;
  if (exitCode !== 0) throw new Error((stderr || stdout).trim() || `the command failed with exit code ${exitCode}`);
  return result;
}

/** Callbacks for a reconnecting WebSocket. */
export interface StreamHandlers {
  onLine: (text: string) => void;
  onState: (state: "open" | "lost") => void;
}

const INITIAL_BACKOFF = 250;
const MAX_BACKOFF = 8000;

/**
 * Reads lines from a WebSocket, reconnecting with exponential backoff. Returns a function that closes it. WebSockets
 * are exempt from the browser's limit of six connections per host.
 */
export function follow(path: string, handlers: StreamHandlers): () => void {
  let socket: WebSocket | undefined;
  let backoff = INITIAL_BACKOFF;
  let timer: number | undefined;
  let stopped = false;
  const connect = () => {
    timer = undefined;
    const opened = new WebSocket(new URL(path, location.href.replace(/^http/, "ws")));
    socket = opened;
    const started = Date.now();
    opened.onmessage = (event) => {
      for (const text of String(event.data).split("\n")) if (text !== "") handlers.onLine(text);
    };
    opened.onopen = () => handlers.onState("open");
    opened.onclose = () => {
      if (stopped) return;
      // A stream that ends at once, as after an error message, keeps its backoff.
      if (Date.now() - started > MAX_BACKOFF) backoff = INITIAL_BACKOFF;
      handlers.onState("lost");
      timer = window.setTimeout(connect, backoff);
      backoff = Math.min(backoff * 2, MAX_BACKOFF);
    };
  };
  // Skip the remaining backoff when the browser comes back online.
  const reconnectNow = () => {
    if (timer === undefined) return;
    window.clearTimeout(timer);
    connect();
  };
  window.addEventListener("online", reconnectNow);
  connect();
  return () => {
    stopped = true;
    window.clearTimeout(timer);
    window.removeEventListener("online", reconnectNow);
    socket?.close();
  };
}
