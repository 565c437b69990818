/** The entry point of the web UI. */

import { render } from "preact";

import { requestJson, type Session } from "./data/server.ts";
import "./style/index.css";
import { App } from "./view/app.tsx";

const root = document.getElementById("page");

async function start(): Promise<void> {
  if (root === null) return;
  try {
    const session = await requestJson<Session>("/stead/session");
    root.replaceChildren();
    render(<App session={session} />, root);
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    render(<p class="error-banner" role="alert">{message}</p>, root);
  }
}

void start();
